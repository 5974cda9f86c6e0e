package seqsvr

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const poolAdvice = "give its query a timeout, and check that waiting requests hold no connections of its pool"

// outcome is the result of a callback that runs in a goroutine of the feed. It is valid once done is closed.
type outcome[Value any] struct {
	value Value
	err   error
	done  chan struct{}
	once  sync.Once
}

func newOutcome[Value any]() *outcome[Value] { return &outcome[Value]{done: make(chan struct{})} }

// run fails the outcome when ctx ends, even if the callback ignores that. It also turns a panic into an error, because
// no caller could recover in this goroutine.
func (o *outcome[Value]) run(ctx context.Context, name string, call func() (Value, error)) {
	defer context.AfterFunc(ctx, func() { o.fail(context.Cause(ctx)) })()
	defer func() {
		if cause := recover(); cause != nil {
			o.fail(fmt.Errorf("seqsvr: %s panicked: %v", name, cause))
		}
	}()
	o.finish(call())
}

// finish has no effect if there is a result already.
func (o *outcome[Value]) finish(value Value, err error) {
	o.once.Do(func() {
		o.value, o.err = value, err
		close(o.done)
	})
}

func (o *outcome[Value]) fail(err error) { o.finish(*new(Value), err) }

// withTimeout returns the context of a callback, whose cause names that callback once the time is over.
func withTimeout(ctx context.Context, name string, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, timeout, timedOut(name, timeout))
}

func timedOut(name string, timeout time.Duration) error {
	return fmt.Errorf("seqsvr: %s did not return within %v: %s: %w", name, timeout, poolAdvice, context.DeadlineExceeded)
}
