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

// processor is a pool of go-redis, or one of its connections. Both run the application's hooks.
type processor interface {
	redis.Cmdable
	Process(context.Context, redis.Cmder) error
}

func (n *nodes) connectThrough(it *node, rdb *redis.Client) {
	count := rdb.Options().PoolSize
	if count == defaultPoolSizePerCore*runtime.GOMAXPROCS(0) {
		count = min(count, sendersMax)
	}
	it.redis = rdb
	it.queue = newSendQueue(count, func(b *batch) {
		for b != nil {
			b = it.queue.nextOrExit(n.runSender(b))
		}
	})
}

// runSender sends batches until one fails, none follows, or senderAgeMax has passed. It returns the last batch, unless
// the queue already knows that it was sent.
func (n *nodes) runSender(b *batch) (sent *batch) {
	connection, queue := connectionFor(b.route), b.route.node.queue
	defer connection.release()
	waiter := idleWaiter{queue, time.NewTimer(senderIdleMax), make(chan *batch, 1)}
	for start, isCrowded := time.Now(), false; b != nil; b = waiter.next(b) {
		if isCrowded {
			runtime.Gosched() // The callers that the last batch has woken can still join this one.
		}
		if queue.seal(b); b.liveCount == 0 {
			continue
		}
		b.finish(n.send(b, connection.via, connection.isCheckedFor(b.route)))
		if b.err != nil || time.Since(start) >= senderAgeMax {
			return b
		}
		connection.noteChecked(b.route)
		isCrowded = b.liveCount > 1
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
	inbox chan *batch
}

// next reports a batch as sent, and returns the next one. It returns nil if none arrives within senderIdleMax.
func (w idleWaiter) next(sent *batch) *batch {
	if b := w.queue.next(sent, w.inbox); b != nil {
		return b
	}
	w.timer.Reset(senderIdleMax)
	select {
	case b := <-w.inbox:
		return b
	case <-w.timer.C:
		if w.queue.endIdle(w.inbox) {
			return nil
		}
		return <-w.inbox
	}
}
