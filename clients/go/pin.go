package seqsvr

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// warningsMax bounds the memory of logged refusals. At the limit, each may be logged again.
const warningsMax = 256

// noteInfo takes the INFO of any connection to a node, and returns nil if the client may use that connection.
func (n *nodes) noteInfo(it *node, info string) error {
	n.lock.Lock()
	defer n.lock.Unlock()
	if info != it.info || !it.isIdentified {
		fields := fieldsOf(info)
		found := identityOf(fields)
		isForeign := fields["server_name"] != "seqsvr" || (found == nil && fields["seqsvr_ready"] != "0")
		it.info, it.isIdentified = info, isForeign || found != nil
		if it.isIdentified {
			it.identity, it.isForeign = found, isForeign
		}
		if n.route.node != nil {
			n.judge()
			n.choose()
		}
	}
	return n.errorOf(it)
}

// errorOf says why the node's last INFO does not permit its use, or returns nil.
func (n *nodes) errorOf(it *node) error {
	mayServeLater := func(other *node) bool {
		return other.refusal == "" || !other.isIdentified || (other.isChecked && other.rank == rankDown)
	}
	if it.refusal != "" {
		return &wrongNodeError{it.refusal, n.isDisputed || !slices.ContainsFunc(n.listed, mayServeLater)}
	}
	if !it.isIdentified {
		return errUnidentified
	}
	return nil
}

// judge updates the pin and the refusal of each node. A node that is down votes with its last identity.
func (n *nodes) judge() {
	var votes []identity
	var voters []string
	for _, it := range n.listed {
		if it.identity != nil && it.identity.matches(n.cluster) {
			id, founding := it.identity[0].id, it.identity[0].founding
			votes = append(votes, it.identity)
			voters = append(voters, fmt.Sprintf("%s has %s, founding %s", it.address, id, founding))
		}
	}
	n.isDisputed = !n.elect(votes)
	dispute := ""
	if n.isDisputed && (n.pin == nil || len(votesFor(n.pin, votes)) > 0) {
		dispute = "the listed nodes belong to different clusters (" + strings.Join(voters, "; ") +
			"): correct the list, or set Config.Cluster"
		n.warnOnce("calls are refused", dispute)
	}
	for _, it := range n.listed {
		if refusal := n.refusalOf(it); refusal != "" {
			n.warnOnce("a node is not used", refusal)
			if n.isDisputed && it.identity != nil {
				dispute = cmp.Or(dispute, refusal)
			}
		}
	}
	for _, it := range n.listed {
		refusal := cmp.Or(dispute, n.refusalOf(it))
		if refusal != "" && it.refusal == "" {
			it.abandon()
		}
		it.refusal = refusal
	}
}

// elect sets or advances the pin. It returns false if the votes leave the client without a cluster to use.
func (n *nodes) elect(votes []identity) bool {
	leader, count := leaderOf(votes, nil)
	_, rivalCount := leaderOf(votes, leader)
	if n.pin == nil {
		if count == rivalCount || (rivalCount > 0 && 2*count <= len(n.listed)) {
			return len(votes) == 0
		}
		n.pin = slices.Clone(leader)
	}
	for _, found := range votes {
		if found.relationTo(n.pin) == accepted && n.pin.advance(found) {
			n.isPoolUnchecked = true
			for _, it := range n.listed {
				it.abandon()
			}
		}
	}
	return count <= len(votesFor(n.pin, votes)) || leader.relationTo(n.pin) != unrelated
}

// refusalOf returns "" if the node itself gives no reason to refuse it.
func (n *nodes) refusalOf(it *node) string {
	const otherCluster = "%s belongs to cluster %s, but this client expects %s: correct the address or %s"
	const restart = "restart the application if the cluster was replaced on purpose"
	switch found := it.identity; {
	case it.isForeign:
		return fmt.Sprintf("%s is not a seqsvr node: use the address of a node's Redis port", it.address)
	case found != nil && !found.matches(n.cluster):
		return fmt.Sprintf(otherCluster, it.address, found[0].id, n.cluster, "Config.Cluster")
	case found == nil, n.pin == nil, found.relationTo(n.pin) == accepted:
		return ""
	}
	own := it.identity[0]
	known := n.pin[max(0, slices.IndexFunc(n.pin, own.overlaps))]
	if own.id != known.id {
		return fmt.Sprintf(otherCluster, it.address, own.id, known.id, restart)
	}
	return fmt.Sprintf("cluster %s at %s was bootstrapped again (founding %s instead of %s): restore its data, or %s",
		own.id, it.address, own.founding, known.founding, restart)
}

func (n *nodes) warnOnce(what, cause string) {
	if len(n.warned) >= warningsMax {
		clear(n.warned)
	}
	if !n.warned[cause] {
		n.warned[cause] = true
		warn(what, cause)
	}
}

// explain adds a refusal to the last error of a call, because it shows why the client did not fail over.
func (n *nodes) explain(err error) error {
	n.lock.Lock()
	defer n.lock.Unlock()
	for _, it := range n.listed {
		if it.refusal != "" && !isWrongNode(err) {
			return withCode("UNAVAILABLE", fmt.Errorf("%w; %w", cmp.Or(err, errAbandoned), &wrongNodeError{text: it.refusal}))
		}
	}
	return err
}
