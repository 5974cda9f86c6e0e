package seqsvr

import (
	"context"
	"runtime"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// sendersMax caps the default PoolSize of go-redis, which is defaultPoolSizePerCore for each core. With the health
	// check and the follower, a client stays below 64 connections to a node.
	sendersMax             = 60
	defaultPoolSizePerCore = 10
	// A sender returns its connection after these times, because the application may be waiting for the same pool.
	senderIdleMax = 2 * time.Millisecond
	senderAgeMax  = 200 * time.Millisecond
)

// request is one attempt of a command. done is closed once cmd has its reply or error.
type request struct {
	ctx   context.Context
	route route
	cmd   *redis.Cmd
	done  chan struct{}
}

// patientContext has a later deadline for sockets. With ContextTimeoutEnabled, go-redis would otherwise drop a
// handshake when its caller's time ends, so that calls with a short timeout could never connect.
type patientContext struct{ context.Context }

func (c patientContext) Deadline() (time.Time, bool) {
	deadline, isSet := c.Context.Deadline()
	return deadline.Add(silenceMax), isSet
}

// processor is a pool of go-redis, or one of its connections. Both run the application's hooks.
type processor interface {
	redis.Cmdable
	Process(context.Context, redis.Cmder) error
}

func (it *node) connectThrough(rdb *redis.Client) {
	count := rdb.Options().PoolSize
	if count == defaultPoolSizePerCore*runtime.GOMAXPROCS(0) {
		count = min(count, sendersMax)
	}
	it.redis, it.requests, it.senders = rdb, make(chan *request), make(chan struct{}, count)
}

// submit gives a request to an idle sender, or else to a new one. At the limit, callers wait in order of arrival.
func (n *nodes) submit(r *request) error {
	it := r.route.node
	select {
	case it.requests <- r:
		return nil
	default:
	}
	select {
	case it.requests <- r:
	case it.senders <- struct{}{}:
		go n.runSender(it, r)
	case <-r.route.chosen.Done():
		return errAbandoned
	case <-r.ctx.Done():
		return r.ctx.Err()
	}
	return nil
}

// runSender sends requests one at a time, until one fails or none follows. If the pool may hold unchecked connections,
// it keeps to one of them, which go-redis never replaces, so that one INFO covers all these requests.
func (n *nodes) runSender(it *node, r *request) {
	defer func() { <-it.senders }()
	var via processor = it.redis
	// At MaxActiveConns, the application's commands fail instead of waiting. In go-redis 9.20, a Conn cannot use
	// streaming credentials.
	options := it.redis.Options()
	keepsConnection := r.route.isPoolUnchecked && options.MaxActiveConns == 0 &&
		options.StreamingCredentialsProvider == nil
	if keepsConnection {
		connection := it.redis.Conn()
		defer connection.Close()
		via = connection
	}
	idle := time.NewTimer(senderIdleMax)
	var checkedFor context.Context // A change of the pin replaces the route's usable.
	for start := time.Now(); ; {
		err := n.send(r, via, !r.route.isPoolUnchecked || checkedFor == r.route.usable)
		r.cmd.SetErr(err)
		close(r.done)
		if err != nil || time.Since(start) >= senderAgeMax {
			return
		}
		if keepsConnection {
			checkedFor = r.route.usable
		}
		idle.Reset(senderIdleMax)
		select {
		case r = <-it.requests:
		case <-idle.C:
			return
		}
	}
}
