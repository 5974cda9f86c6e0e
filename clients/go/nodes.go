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
	rankWrong rank = iota - 1 // The client refuses its identity.
	rankDown
	rankRefusing // It rejects the token, for example. A call to it reports that error.
	rankUnready
	rankReady
	rankPrimary
)

// closedChecksMax covers the 5 s for which a stopping node still replies after it has closed its port.
const closedChecksMax = 10

var (
	errAbandoned    = withCode("UNAVAILABLE", errors.New("seqsvr: the node failed its health check"))
	errUnidentified = withCode("UNAVAILABLE", errors.New("seqsvr: the node does not know its cluster yet"))
	errMoved        = errors.New("seqsvr: the client has chosen another node")
)

type node struct {
	address  string
	redis    *redis.Client
	queue    *sendQueue
	recovery recovery
	// The lock of nodes guards the other fields.
	rank                 rank
	isChecked, isFailing bool
	downChecks           int
	usable               context.Context
	endUsable            context.CancelFunc
	// info is the last reply to INFO. isIdentified is false before it, and while the node is learning its cluster.
	info         string
	isIdentified bool
	// identity and isForeign come from the last identified reply. A foreign server reports no identity.
	identity  identity
	isForeign bool
	// refusal says why the client must not use the node, or is empty.
	refusal string
}

// route is one choice of a node.
type route struct {
	node *node
	// chosen ends when the client prefers another node. Commands that were already sent still finish.
	chosen context.Context
	// usable ends when those commands must be sent to another node.
	usable context.Context
	// err is set until a check has passed, and after a refusal. isBarred leaves the next check to the monitor.
	err                       error
	isBarred, isPoolUnchecked bool
}

// nodes chooses the node for commands and subscriptions.
type nodes struct {
	listed []*node
	// cluster is Config.Cluster in the form that nodes report.
	cluster string
	// started is closed once there is a route.
	started chan struct{}

	lock sync.Mutex
	// preferred decides between equal ranks. Its random order spreads the clients over the nodes.
	preferred []*node
	route     route
	leave     context.CancelFunc
	// pin has the histories that the client keeps to. isDisputed says that the votes permit no pin, or outvote it.
	pin        identity
	isDisputed bool
	// isPoolUnchecked is set if a pool may hold unchecked connections, or ones that were checked for an earlier pin.
	isPoolUnchecked bool
	warned          map[string]bool
}

func newNodes(cluster string, addresses ...string) *nodes {
	n := &nodes{cluster: cluster, started: make(chan struct{}), warned: map[string]bool{}}
	for _, address := range addresses {
		n.listed = append(n.listed, &node{address: address})
	}
	for _, at := range rand.Perm(len(addresses)) {
		n.preferred = append(n.preferred, n.listed[at])
	}
	if len(addresses) == 1 {
		n.choose()
	}
	return n
}

// current waits for the first health checks, which take up to checkLimitMax, or returns the error of ctx.
func (n *nodes) current(ctx context.Context) (route, error) {
	select {
	case <-n.started: // This costs no lock, unlike a wait for two channels.
	default:
		select {
		case <-n.started:
		case <-ctx.Done():
			return route{}, ctx.Err()
		}
	}
	n.lock.Lock()
	defer n.lock.Unlock()
	now, it := n.route, n.route.node
	now.err, now.isPoolUnchecked = n.errorOf(it), n.isPoolUnchecked
	now.isBarred = now.err != nil && it.isChecked && (it.refusal != "" || it.rank == rankUnready)
	return now, nil
}

// noteHealth takes the result of a check. mayBeStopping says that the node drains or has closed its port. Such a node
// answers the commands that it has received, so a resend would skip their numbers.
func (n *nodes) noteHealth(it *node, now rank, mayBeStopping bool) {
	n.lock.Lock()
	defer n.lock.Unlock()
	hasAnsweredTwice := min(it.rank, now) > rankDown
	it.downChecks++
	if now != rankDown {
		it.downChecks = 0
	}
	if mayBeStopping {
		it.isFailing = it.isFailing || it.downChecks > closedChecksMax
	} else {
		// A node that has just become unready may still answer, so it has until its next check.
		it.isFailing = now == rankDown || max(it.rank, now) < rankReady
	}
	it.isChecked, it.rank = true, now
	// The first choice waits for all nodes, but a frozen one delays it by only one check.
	isIncomplete := slices.ContainsFunc(n.listed, func(it *node) bool { return !it.isChecked })
	if n.route.node != nil {
		n.choose()
	} else if hasAnsweredTwice || !isIncomplete {
		n.judge()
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
	if it == n.route.node && it.rank < rankReady {
		n.preferred = append(slices.DeleteFunc(n.preferred, func(other *node) bool { return other == it }), it)
		n.choose()
	}
}

func (n *nodes) choose() {
	best := slices.MaxFunc(n.preferred, func(a, b *node) int { return cmp.Compare(a.standing(), b.standing()) })
	if best != n.route.node || best.usable == nil {
		n.moveTo(best)
	}
	for _, it := range n.listed {
		// Without a working alternative, a slow reply is still worth waiting for.
		if it.isFailing && best.rank >= rankReady {
			it.abandon()
		}
	}
}

func (n *nodes) moveTo(it *node) {
	if n.route.node == nil {
		close(n.started)
	} else {
		n.leave()
		slog.Debug("seqsvr: the client changes its node", "node", it.address)
	}
	if it.usable == nil {
		it.usable, it.endUsable = context.WithCancel(context.Background())
	}
	n.route = route{node: it, usable: it.usable}
	n.route.chosen, n.leave = context.WithCancel(context.Background())
}

// abandon discards the replies that the node still owes.
func (it *node) abandon() {
	if it.usable != nil {
		it.endUsable()
		it.usable = nil
	}
}

func (it *node) standing() rank {
	if it.refusal != "" {
		return rankWrong
	}
	return it.rank
}
