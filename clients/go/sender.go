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
				batch = it.queue.nextOrExit(n.runSender(batch))
			}
		}()
	}
}

// runSender sends batches until one fails, none follows, or senderAgeMax has passed. It returns the last batch, unless
// the queue already knows that it was sent.
func (n *nodes) runSender(batch []*request) (sent []*request) {
	connection := connectionFor(batch[0].route)
	defer connection.release()
	waiter := idleWaiter{batch[0].route.node.queue, time.NewTimer(senderIdleMax), make(chan []*request, 1)}
	for start := time.Now(); batch != nil; batch = waiter.next(batch) {
		route := batch[0].route
		err := n.send(batch, connection.via, connection.isCheckedFor(route))
		for _, r := range batch {
			r.finish(nil, err)
		}
		if err != nil || time.Since(start) >= senderAgeMax {
			return batch
		}
		connection.noteChecked(route)
	}
	return nil
}

// senderConnection is what a sender sends through. If the pool may hold unchecked connections, it keeps to one of them,
// which go-redis never replaces, so that one INFO covers all its batches. Otherwise it is the pool.
type senderConnection struct {
	via  processor
	kept *redis.Conn
	// checkedFor is the usable of the route for which kept has passed the check. A change of the pin replaces that.
	checkedFor context.Context
}

func connectionFor(route route) senderConnection {
	pool := route.node.redis
	// At MaxActiveConns, the application's commands fail instead of waiting.
	if !route.isPoolUnchecked || pool.Options().MaxActiveConns != 0 {
		return senderConnection{via: pool}
	}
	kept := pool.Conn()
	return senderConnection{via: kept, kept: kept}
}

// isCheckedFor reports whether a batch may go without an INFO that checks the node's identity.
func (c *senderConnection) isCheckedFor(route route) bool {
	return !route.isPoolUnchecked || c.checkedFor == route.usable
}

func (c *senderConnection) noteChecked(route route) {
	if c.kept != nil {
		c.checkedFor = route.usable
	}
}

func (c *senderConnection) release() {
	if c.kept != nil {
		c.kept.Close()
	}
}

// idleWaiter gets a sender's next batch from the queue.
type idleWaiter struct {
	queue *sendQueue
	timer *time.Timer
	inbox chan []*request
}

// next reports a batch as sent, and returns the next one. It returns nil if none arrives within senderIdleMax.
func (w idleWaiter) next(sent []*request) []*request {
	if batch := w.queue.next(sent, w.inbox); batch != nil {
		return batch
	}
	w.timer.Reset(senderIdleMax)
	select {
	case batch := <-w.inbox:
		return batch
	case <-w.timer.C:
		if w.queue.endIdle(w.inbox) {
			return nil
		}
		return <-w.inbox
	}
}
