package seqsvr

import (
	"cmp"
	"slices"
	"strings"
)

// noFounding is reported by a cluster whose data has no founding id.
const noFounding = "00000000000000000000000000000000"

// history identifies the counters of one set. founding is empty if the entry of a linked set does not record it.
type history struct {
	id, founding string
	// former has the ids from which the set was restored.
	former []string
}

// identity has the history of a node's own set, and then those of its linked sets. It is nil without both ids.
type identity []history

// relation says how a node's identity stands to a known one.
type relation int

const (
	unrelated  relation = iota
	superseded          // A restore has replaced the node's set. The node votes for its successor, but is not used.
	accepted
)

func identityOf(info map[string]string) (found identity) {
	if info["seqsvr_cluster"] == "" || info["seqsvr_founding"] == "" {
		return nil
	}
	own := info["seqsvr_cluster"] + "/" + info["seqsvr_founding"] + "/" + info["seqsvr_former_clusters"]
	for set := range strings.SplitSeq(own+";"+info["seqsvr_linked_sets"], ";") {
		if parts := strings.Split(set, "/"); len(parts) >= 3 && parts[0] != "" {
			found = append(found, history{parts[0], parts[1], strings.Fields(strings.ReplaceAll(parts[2], ",", " "))})
		}
	}
	return found
}

func (h history) has(id string) bool { return h.id == id || slices.Contains(h.former, id) }

func (h history) overlaps(other history) bool {
	return h.has(other.id) || slices.ContainsFunc(other.former, h.has)
}

func (h history) continues(known history) bool {
	isUnknown := h.founding == "" || known.founding == "" || (h.founding == noFounding && h.id != known.id)
	return h.has(known.id) && (isUnknown || h.founding == known.founding)
}

func (h history) precedes(known history) bool { return known.continues(h) }

// matches reports whether the identity satisfies Config.Cluster.
func (found identity) matches(cluster string) bool {
	return cluster == "" || slices.ContainsFunc(found, func(h history) bool { return h.has(cluster) })
}

func (found identity) relationTo(known identity) relation {
	isKnown := func(h history) bool {
		return slices.ContainsFunc(known, h.continues) || slices.ContainsFunc(known, h.precedes)
	}
	switch own := found[0]; {
	case slices.ContainsFunc(known, own.continues):
		return accepted
	case slices.ContainsFunc(known, own.precedes):
		return superseded
	case !slices.ContainsFunc(known, own.overlaps) && slices.ContainsFunc(found[1:], isKnown):
		return accepted
	}
	return unrelated
}

// advance adds what an accepted node knows to the pin, and reports whether a restore has replaced one of its sets.
func (pin *identity) advance(found identity) (isRestored bool) {
	for _, h := range found {
		if at := slices.IndexFunc(*pin, h.continues); at >= 0 {
			known := (*pin)[at]
			if h.id == known.id {
				h.founding = cmp.Or(h.founding, known.founding)
			}
			h.former = slices.Concat(h.former, slices.DeleteFunc(slices.Clone(known.former), h.has))
			(*pin)[at], isRestored = h, isRestored || h.id != known.id
		} else if !slices.ContainsFunc(*pin, h.overlaps) {
			*pin = append(*pin, h)
		}
	}
	return isRestored
}

func votesFor(known identity, votes []identity) []identity {
	return slices.DeleteFunc(slices.Clone(votes), func(it identity) bool { return it.relationTo(known) == unrelated })
}

// leaderOf returns the identity with the most votes among those that are unrelated to except, which may be nil.
func leaderOf(votes []identity, except identity) (leader identity, count int) {
	for _, it := range votes {
		isSuperseded := slices.ContainsFunc(votes, func(other identity) bool { return it.relationTo(other) == superseded })
		if own := len(votesFor(it, votes)); own > count && !isSuperseded && it.relationTo(except) == unrelated {
			leader, count = it, own
		}
	}
	return leader, count
}
