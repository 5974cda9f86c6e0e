package seqsvr

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// feedRequestsMax limits the reads, and the raises, that wait in one feed.
const feedRequestsMax = 100_000

// callbackQueue limits the reads of a feed. Each running read has a slot. The limit for each key is half of the slots,
// so that a key with many devices or hanging reads leaves room for the others.
type callbackQueue struct {
	slots     chan struct{}
	timeout   time.Duration
	abandoned *abandoned
	delays    *delayLog

	lock        sync.Mutex
	keyLimits   map[string]*keyLimit
	callerCount int
}

// keyLimit has the slots of one key. A caller takes one of these first, and then one of the queue.
type keyLimit struct {
	slots       chan struct{}
	callerCount int
}

func newCallbackQueue(concurrency int, timeout time.Duration, delays *delayLog) *callbackQueue {
	return &callbackQueue{
		slots:     make(chan struct{}, concurrency),
		timeout:   timeout,
		abandoned: newAbandoned("Read", concurrency),
		delays:    delays,
		keyLimits: map[string]*keyLimit{},
	}
}

// run waits for read to return. That gives up its slot at the timeout, because its reply may be lost for good.
func (q *callbackQueue) run(ctx context.Context, key string, read func(context.Context) error) error {
	own, callerCount := q.count(key, 1)
	defer q.count(key, -1)
	if callerCount > feedRequestsMax {
		return exhausted("%d requests already wait for Read", feedRequestsMax)
	}
	if err := q.abandoned.checkRoom(key); err != nil {
		return err
	}
	queuedAt, deadline := time.Now(), time.After(q.timeout)
	var releases []func()
	for _, slots := range []chan struct{}{own.slots, q.slots} {
		select {
		case slots <- struct{}{}:
			release := sync.OnceFunc(func() { <-slots })
			defer release()
			releases = append(releases, release)
		case <-deadline:
			return exhausted("Read could not start within %v", q.timeout)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	q.delays.noteSlotWait(key, queuedAt)
	defer q.abandoned.watch(q.timeout, []string{key}, releases...)()
	ctx, cancel := withTimeout(ctx, "Read", q.timeout)
	defer cancel()
	return read(ctx)
}

// count adds or removes a caller, and returns the key's limit and the callers of all keys.
func (q *callbackQueue) count(key string, change int) (*keyLimit, int) {
	q.lock.Lock()
	defer q.lock.Unlock()
	if q.keyLimits[key] == nil {
		q.keyLimits[key] = &keyLimit{slots: make(chan struct{}, (cap(q.slots)+1)/2)}
	}
	own := q.keyLimits[key]
	if own.callerCount += change; own.callerCount == 0 {
		delete(q.keyLimits, key)
	}
	q.callerCount += change
	return own, q.callerCount
}

func exhausted(format string, args ...any) error {
	return withCode("RESOURCE_EXHAUSTED", fmt.Errorf("seqsvr: "+format, args...))
}
