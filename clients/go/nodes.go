package seqsvr

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/redis/go-redis/v9"
)

// rank orders the nodes by their last health check. The client uses a node of the highest rank.
type rank int

const (
	rankForeign rank = iota - 1 // It belongs to another cluster.
	rankDown
	rankRefusing // It rejects the token, for example. A call to it reports that error.
	rankUnready
	rankLegacy // It is older than 0.5.0, and does not report whether it is ready.
	rankReady
	rankPrimary
)

var (
	errAbandoned = withCode("UNAVAILABLE", errors.New("seqsvr: the node failed its health check"))
	errMoved     = errors.New("seqsvr: the client has chosen another node")
)

// health is the result of one check. cluster is empty if the node did not report it.
type health struct {
	rank    rank
	cluster string
}

type node struct {
	redis *redis.Client
	// The lock of nodes guards the other fields.
	health
	isChecked, isFailing, isForeign bool
	usable                          context.Context
	abandon                         context.CancelFunc
}

// route is one choice of a node.
type route struct {
	node *node
	// chosen ends when the client prefers another node. Commands that were already sent still finish.
	chosen context.Context
	// usable ends when those commands must be sent to another node.
	usable context.Context
}

// nodes chooses the node for commands and subscriptions.
type nodes struct {
	listed []*node
	// started is closed once there is a route.
	started chan struct{}

	lock sync.Mutex
	// preferred decides between equal ranks. Its random order spreads the clients over the nodes.
	preferred []*node
	cluster   string
	route     route
	leave     context.CancelFunc
}

func newNodes(clients ...*redis.Client) *nodes {
	n := &nodes{started: make(chan struct{})}
	for _, rdb := range clients {
		n.listed = append(n.listed, &node{redis: rdb})
	}
	for _, at := range rand.Perm(len(clients)) {
		n.preferred = append(n.preferred, n.listed[at])
	}
	if len(clients) == 1 {
		n.choose()
	}
	return n
}

// current waits for the first health checks, or returns the error of ctx.
func (n *nodes) current(ctx context.Context) (route, error) {
	select {
	case <-n.started:
	case <-ctx.Done():
		return route{}, ctx.Err()
	}
	n.lock.Lock()
	defer n.lock.Unlock()
	return n.route, nil
}

func (n *nodes) noteHealth(it *node, now health) {
	n.lock.Lock()
	defer n.lock.Unlock()
	hasAnsweredTwice := min(it.rank, now.rank) > rankDown
	// A draining node has until its next check to answer the commands that it has received.
	it.isFailing = now.rank == rankDown || max(it.rank, now.rank) < rankLegacy
	it.isChecked, it.rank, it.cluster = true, now.rank, cmp.Or(now.cluster, it.cluster)
	// The first choice waits for all nodes, but a frozen one delays it by only one check.
	isIncomplete := slices.ContainsFunc(n.listed, func(it *node) bool { return !it.isChecked })
	if n.route.node != nil || hasAnsweredTwice || !isIncomplete {
		n.choose()
	}
}

// noteError tries the next node of the same rank if health checks cannot show which of them works.
func (n *nodes) noteError(it *node, err error) {
	if err == nil || Code(err) != "UNAVAILABLE" {
		return
	}
	n.lock.Lock()
	defer n.lock.Unlock()
	if it == n.route.node && it.rank <= rankLegacy {
		n.preferred = append(slices.DeleteFunc(n.preferred, func(other *node) bool { return other == it }), it)
		n.choose()
	}
}

func (n *nodes) choose() {
	n.markForeign()
	best := slices.MaxFunc(n.preferred, func(a, b *node) int { return cmp.Compare(a.standing(), b.standing()) })
	if best != n.route.node {
		n.moveTo(best)
	}
	for _, it := range n.listed {
		// Without a working alternative, a slow reply is still worth waiting for.
		if it.usable != nil && (it.isForeign || (it.isFailing && best.rank >= rankLegacy)) {
			it.abandon()
			it.usable = nil
		}
	}
}

func (n *nodes) moveTo(it *node) {
	if n.route.node == nil {
		close(n.started)
	} else {
		n.leave()
		slog.Debug("seqsvr: the client changes its node", "node", it.redis.Options().Addr)
	}
	if it.usable == nil {
		it.usable, it.abandon = context.WithCancel(context.Background())
	}
	n.route = route{node: it, usable: it.usable}
	n.route.chosen, n.leave = context.WithCancel(context.Background())
}

// markForeign excludes nodes outside the cluster of most nodes. A node that is down counts with its last cluster.
func (n *nodes) markForeign() {
	counts := map[string]int{}
	for _, it := range n.listed {
		counts[it.cluster]++
	}
	delete(counts, "")
	for _, it := range n.listed {
		if counts[it.cluster] > counts[n.cluster] {
			n.cluster = it.cluster
		}
	}
	for _, it := range n.listed {
		isForeign := it.cluster != "" && it.cluster != n.cluster
		if isForeign && !it.isForeign {
			warn(it.redis.Options().Addr+" is not used", "its cluster must be "+n.cluster+", got "+it.cluster)
		}
		it.isForeign = isForeign
	}
}

func (it *node) standing() rank {
	if it.isForeign {
		return rankForeign
	}
	return it.rank
}
