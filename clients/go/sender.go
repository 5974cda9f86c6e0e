package seqsvr

import (
	"container/list"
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

// request is one attempt of a command.
type request struct {
	ctx   context.Context
	route route
	lane  lane
	// cmd belongs to the sender, because go-redis may still change it after the caller has its reply.
	cmd *redis.Cmd
	// done is closed once reply is set.
	reply *redis.Cmd
	done  chan struct{}
	// place is set while the request waits. The lock of its queue guards it.
	place *list.Element
}

// finish sets the reply, unless there is one. Only the request's sender may call it.
func (r *request) finish(value any, err error) {
	if r.reply == nil {
		r.reply = redis.NewCmdResult(value, err)
		close(r.done)
	}
}

func (r *request) sizeBytes() (size int) {
	for _, arg := range r.cmd.Args() {
		text, _ := arg.(string)
		size += len(text)
	}
	return size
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
	it.redis, it.queue = rdb, newSendQueue(count)
}

// submit gives a request to an idle sender, or else to a new one. At the limit, it waits for the next pipeline.
func (n *nodes) submit(r *request) {
	if it := r.route.node; it.queue.add(r) {
		go func() {
			for batch := []*request{r}; batch != nil; {
				batch = it.queue.nextOrExit(n.runSender(it, batch))
			}
		}()
	}
}

// runSender sends batches until one fails or none follows, and returns the lane whose work it has yet to end. If the
// pool may hold unchecked connections, it keeps to one of them, which go-redis never replaces, so that one INFO covers
// all these batches.
func (n *nodes) runSender(it *node, batch []*request) (unended lane) {
	var via processor = it.redis
	// At MaxActiveConns, the application's commands fail instead of waiting. In go-redis 9.20, a Conn cannot use
	// streaming credentials.
	options := it.redis.Options()
	keepsConnection := batch[0].route.isPoolUnchecked && options.MaxActiveConns == 0 &&
		options.StreamingCredentialsProvider == nil
	if keepsConnection {
		connection := it.redis.Conn()
		defer connection.Close()
		via = connection
	}
	idle, inbox := time.NewTimer(senderIdleMax), make(chan []*request, 1)
	var checkedFor context.Context // A change of the pin replaces the route's usable.
	for start := time.Now(); ; {
		route, lane := batch[0].route, batch[0].lane
		err := n.send(batch, via, !route.isPoolUnchecked || checkedFor == route.usable)
		for _, r := range batch {
			r.finish(nil, err)
		}
		if err != nil || time.Since(start) >= senderAgeMax {
			return lane
		}
		if keepsConnection {
			checkedFor = route.usable
		}
		if batch = it.queue.next(lane, inbox); batch != nil {
			continue
		}
		idle.Reset(senderIdleMax)
		select {
		case batch = <-inbox:
		case <-idle.C:
			if it.queue.endIdle(inbox) {
				return 0
			}
			batch = <-inbox
		}
	}
}
