package seqsvr

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// feedRequestsMax limits the reads, and the raises, that wait in one feed.
const feedRequestsMax = 100_000

// turns limits the reads of a feed. A caller first needs a place in the share of its key, so that a key with many
// devices or hanging reads leaves room for the others.
type turns struct {
	places    chan struct{}
	timeout   time.Duration
	abandoned *abandoned

	lock        sync.Mutex
	shares      map[string]*share
	callerCount int
}

type share struct {
	places      chan struct{}
	callerCount int
}

func newTurns(concurrency int, timeout time.Duration) *turns {
	return &turns{
		places:    make(chan struct{}, concurrency),
		timeout:   timeout,
		abandoned: newAbandoned("Read", concurrency),
		shares:    map[string]*share{},
	}
}

// run waits for read to return. That gives up its place at the timeout, because its reply may be lost for good.
func (t *turns) run(ctx context.Context, key string, read func(context.Context) error) error {
	own, callerCount := t.count(key, 1)
	defer t.count(key, -1)
	if callerCount > feedRequestsMax {
		return exhausted("%d requests already wait for Read", feedRequestsMax)
	}
	if err := t.abandoned.checkRoom(key); err != nil {
		return err
	}
	deadline := time.After(t.timeout)
	var releases []func()
	for _, places := range []chan struct{}{own.places, t.places} {
		select {
		case places <- struct{}{}:
			release := sync.OnceFunc(func() { <-places })
			defer release()
			releases = append(releases, release)
		case <-deadline:
			return exhausted("Read could not start within %v", t.timeout)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	defer t.abandoned.watch(t.timeout, []string{key}, releases...)()
	ctx, cancel := withTimeout(ctx, "Read", t.timeout)
	defer cancel()
	return read(ctx)
}

// count adds or removes a caller, and returns the key's share and the callers of all keys.
func (t *turns) count(key string, change int) (*share, int) {
	t.lock.Lock()
	defer t.lock.Unlock()
	if t.shares[key] == nil {
		t.shares[key] = &share{places: make(chan struct{}, (cap(t.places)+1)/2)}
	}
	own := t.shares[key]
	if own.callerCount += change; own.callerCount == 0 {
		delete(t.shares, key)
	}
	t.callerCount += change
	return own, t.callerCount
}

func exhausted(format string, args ...any) error {
	return withCode("RESOURCE_EXHAUSTED", fmt.Errorf("seqsvr: "+format, args...))
}
