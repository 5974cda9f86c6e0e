package seqsvr

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	resendEvery = 200 * time.Millisecond
	resendFor   = 30 * time.Second
	// reconnectAfter is the pause after a call's first connection has failed, which may only have been stale.
	reconnectAfter = 10 * time.Millisecond
	// wrongNodeFor is how long a refused identity is retried, because a load balancer may have only one wrong backend.
	wrongNodeFor = 2 * time.Second
	// parallelMax bounds the concurrent visibility checks and settles of one write or scope.
	parallelMax = 8
)

type command struct {
	args []any
	// limit covers connecting and all resends.
	limit time.Duration
}

func (cmd command) lane() lane {
	return lane{isReader: cmd.args[0] == "SEQ.STABLE"}
}

func (c *Client) doOn(ctx context.Context, verb string, counter Counter, args ...any) *redis.Cmd {
	if err := counter.check(); err != nil {
		return redis.NewCmdResult(nil, err)
	}
	return c.do(ctx, command{args: append([]any{verb, counter.kind, counter.name}, args...), limit: resendFor})
}

// do sends a command until it has a final answer. Every command of seqsvr is safe to repeat.
func (c *Client) do(ctx context.Context, cmd command) *redis.Cmd {
	limited, stop := context.WithTimeout(ctx, cmd.limit)
	defer stop()
	var lastErr error
	var wrongNode wrongNodeTimer
	for in := cmd.lane(); limited.Err() == nil; in.isResend = true {
		reply := c.attempt(limited, cmd, in)
		if err := reply.Err(); wrongNode.expires(err) || (!isTransient(err) && !isWrongNode(err)) {
			return reply
		}
		pause := resendEvery
		if lastErr == nil && isBroken(reply.Err()) {
			pause = reconnectAfter
		}
		if limited.Err() == nil {
			lastErr = reply.Err()
		}
		sleep(limited, pause)
	}
	switch lastErr = c.nodes.explain(lastErr); {
	case ctx.Err() == nil:
		return redis.NewCmdResult(nil, cmp.Or(lastErr, os.ErrDeadlineExceeded))
	case lastErr == nil:
		return redis.NewCmdResult(nil, whyDone(ctx))
	}
	return redis.NewCmdResult(nil, withCode(Code(ctx.Err()), fmt.Errorf("%w, after: %w", whyDone(ctx), lastErr)))
}

// wrongNodeTimer measures an unbroken series of final refusals.
type wrongNodeTimer struct{ since time.Time }

// expires takes the result of each attempt, and reports whether the series has lasted for wrongNodeFor.
func (t *wrongNodeTimer) expires(err error) bool {
	if !isWrongNode(err) || isTransient(err) {
		t.since = time.Time{}
		return false
	}
	t.since = cmp.Or(t.since, time.Now())
	return time.Since(t.since) >= wrongNodeFor
}

// attempt waits beside go-redis, which does not interrupt a handshake or a read when its context is cancelled, and by
// default ignores a deadline there too. An abandoned attempt ends with its current read.
func (c *Client) attempt(ctx context.Context, cmd command, in lane) *redis.Cmd {
	route, err := c.nodes.current(ctx)
	if err != nil {
		return redis.NewCmdResult(nil, err)
	}
	if route.isBarred && c.follower.ctx.Err() == nil { // A closed client must report CLOSED instead.
		c.nodes.noteError(route.node, route.err)
		return redis.NewCmdResult(nil, route.err)
	}
	r := &request{
		ctx: patientContext{ctx}, route: route, lane: in, cmd: redis.NewCmd(ctx, cmd.args...), done: make(chan struct{}),
	}
	c.nodes.submit(r)
	for queue, moved := route.node.queue, route.chosen.Done(); ; moved = nil {
		select {
		case <-r.done:
			if route.usable.Err() != nil {
				return redis.NewCmdResult(nil, errAbandoned)
			}
			c.nodes.noteError(route.node, r.reply.Err())
			return r.reply
		case <-moved:
			if queue.withdraw(r) {
				return redis.NewCmdResult(nil, errAbandoned)
			}
		case <-route.usable.Done():
			queue.withdraw(r)
			return redis.NewCmdResult(nil, errAbandoned)
		case <-ctx.Done():
			queue.withdraw(r)
			return redis.NewCmdResult(nil, ctx.Err())
		}
	}
}

// sentOnce turns the retries of go-redis off. They would hide the node's error from a caller whose time runs out.
type sentOnce struct{ *redis.Cmd }

func (sentOnce) NoRetry() bool { return true }

// deliver sends a command that frees readers, even if ctx is done.
func (c *Client) deliver(ctx context.Context, cmd command, grace time.Duration) *redis.Cmd {
	var reply *redis.Cmd
	isDone := detach(ctx, grace, func(ctx context.Context) {
		reply = c.do(ctx, cmd)
		if reply.Err() != nil && !isWrongNode(reply.Err()) {
			warn(fmt.Sprint(cmd.args[0], " failed, so readers may wait for the write timeout"), reply.Err())
		}
	})
	if !isDone {
		return redis.NewCmdResult(nil, whyDone(ctx))
	}
	return reply
}

// detach waits for work until grace after the end of ctx, and then leaves it to the background.
func detach(ctx context.Context, grace time.Duration, work func(context.Context)) (isDone bool) {
	working, finish := context.WithCancel(context.Background())
	go func() {
		defer finish()
		work(context.WithoutCancel(ctx))
	}()
	select {
	case <-working.Done():
		return true
	case <-ctx.Done():
		return !sleep(working, grace)
	}
}

// inParallel starts no further work once ctx is done, and waits for what it has started.
func inParallel[Item any](ctx context.Context, items []Item, work func(Item)) {
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, parallelMax)
	for _, item := range items {
		if slots <- struct{}{}; ctx.Err() != nil {
			return
		}
		running.Go(func() {
			work(item)
			<-slots
		})
	}
}

// whyDone returns an error that matches both the error of ctx and its cause.
func whyDone(ctx context.Context) error {
	cause := context.Cause(ctx)
	if errors.Is(cause, ctx.Err()) {
		return cause
	}
	return fmt.Errorf("%w: %w", ctx.Err(), cause)
}

// sleep reports whether the whole time has passed before ctx ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-time.After(duration):
		return true
	case <-ctx.Done():
		return false
	}
}
