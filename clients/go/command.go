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
	words []string
	// limit covers connecting and all resends.
	limit time.Duration
}

func (cmd command) lane() lane {
	if cmd.words[0] == "SEQ.STABLE" {
		return readersLane
	}
	return writersLane
}

// number sends a command on one counter, whose reply is a number.
func (c *Client) number(ctx context.Context, verb string, counter Counter, args ...string) (int64, error) {
	if err := counter.check(); err != nil {
		return 0, err
	}
	reply, err := c.exchange(ctx, command{append([]string{verb, counter.kind, counter.name}, args...), resendFor})
	text, _ := reply.(string)
	if shared, isShared := reply.(*string); isShared {
		text = *shared
	}
	if number, isValid := parseNumber(text); isValid || err != nil {
		return number, err
	}
	return 0, unexpectedReply(verb, reply)
}

// exchange sends a command until it has a final answer. Every command of seqsvr is safe to repeat.
func (c *Client) exchange(ctx context.Context, cmd command) (any, error) {
	end := time.Now().Add(cmd.limit)
	var lastErr error
	var wrongNode wrongNodeTimer
	hasTime := func() bool { return ctx.Err() == nil && time.Until(end) > 0 }
	for mayTry := ctx.Err() == nil; mayTry; mayTry = hasTime() {
		reply, err := c.attempt(ctx, cmd, end)
		if err == nil || wrongNode.expires(err) || (!isTransient(err) && !isWrongNode(err)) {
			return reply, err
		}
		pause := resendEvery
		if lastErr == nil && isBroken(err) {
			pause = reconnectAfter
		}
		if hasTime() {
			lastErr = err
		}
		c.pauses.wait(ctx, pause, end)
	}
	switch lastErr = c.nodes.explain(lastErr); {
	case ctx.Err() == nil:
		return nil, cmp.Or(lastErr, os.ErrDeadlineExceeded)
	case lastErr == nil:
		return nil, whyDone(ctx)
	}
	return nil, withCode(Code(ctx.Err()), fmt.Errorf("%w, after: %w", whyDone(ctx), lastErr))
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

// attempt sends a call to the chosen node, and collects it there for as long as the node answers with a receipt.
func (c *Client) attempt(ctx context.Context, cmd command, end time.Time) (any, error) {
	route, err := c.nodes.current(ctx)
	if err != nil {
		return nil, err
	}
	if route.isBarred && c.follower.ctx.Err() == nil { // A closed client must report CLOSED instead.
		c.nodes.noteError(route.node, route.err)
		return nil, route.err
	}
	for words, moved, in := cmd.words, route.chosen.Done(), cmd.lane(); ; moved, in = nil, receiptsLane {
		b, at := route.node.queue.add(ctx, words, end, route, in)
		if err := await(ctx, b, at, end, moved); err != nil {
			return nil, err
		}
		if route.usable.Err() != nil {
			return nil, errAbandoned
		}
		reply, receipt, err := b.resultAt(at)
		if receipt == "" {
			c.nodes.noteError(route.node, err)
			return reply, err
		}
		// The node has answered, so the receipt needs no INFO in advance.
		words, route.err = append([]string{receipt}, cmd.words...), nil
	}
}

// await waits for a batch beside go-redis, which does not interrupt a handshake or a read when its context is cancelled,
// and by default ignores a deadline there too. A call that has not been sent leaves when moved is closed.
func await(ctx context.Context, b *batch, at int, end time.Time, moved <-chan struct{}) error {
	switch {
	case end.Before(b.slowAt):
	case ctx.Done() == nil:
		<-b.woken
	default:
		select {
		case <-b.woken:
		case <-ctx.Done():
		}
	}
	select {
	case <-b.done:
		return nil
	default:
	}
	for queue, expired := b.route.node.queue, time.After(time.Until(end)); ; moved = nil {
		err := errAbandoned
		select {
		case <-b.done:
			return nil
		case <-moved:
			if queue.withdraw(b, at) {
				return err
			}
			continue
		case <-b.route.usable.Done():
		case <-expired:
			err = os.ErrDeadlineExceeded
		case <-ctx.Done():
			err = ctx.Err()
		}
		queue.withdraw(b, at)
		return err
	}
}

// sentOnce turns the retries of go-redis off. They would hide the node's error from a caller whose time runs out.
type sentOnce struct{ *redis.Cmd }

func (sentOnce) NoRetry() bool { return true }

// deliver sends a command that frees readers, even if ctx is done.
func (c *Client) deliver(ctx context.Context, cmd command, grace time.Duration) (any, error) {
	var reply any
	var err error
	isDone := detach(ctx, grace, func(ctx context.Context) {
		reply, err = c.exchange(ctx, cmd)
		// A cancel by id follows a failed reserve, which an older node has refused in the same way.
		if err != nil && !isWrongNode(err) && (cmd.words[1] != "ID" || Code(err) != "PROTOCOL") {
			warn(cmd.words[0]+" failed, so readers may wait for the write timeout", err)
		}
	})
	if !isDone {
		return nil, whyDone(ctx)
	}
	return reply, err
}

// detach waits for work until grace after the end of ctx, and then leaves it to the background.
func detach(ctx context.Context, grace time.Duration, work func(context.Context)) (isDone bool) {
	if ctx.Done() == nil {
		work(ctx)
		return true
	}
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

// itemsOf takes the result of a command whose reply is an array.
func itemsOf(reply any, err error) ([]any, error) {
	items, isArray := reply.([]any)
	if err == nil && !isArray {
		return nil, unexpectedReply("a command", reply)
	}
	return items, err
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
