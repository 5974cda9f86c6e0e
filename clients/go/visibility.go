package seqsvr

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

const visibleWithin = 2 * time.Second

var errNoRecord = errors.New("a transaction is open outside Write without Transaction, Write did not get its " +
	"context, or the save function left its query to a goroutine or never ran it")

// checkVisible runs Config.IsVisible for each number, and stops at the first failure.
func checkVisible(reservations ...*Reservation) error {
	if !slices.ContainsFunc(reservations, func(r *Reservation) bool { return r.client.config.IsVisible != nil }) {
		return nil
	}
	// The caller's context may be done, or may carry the very transaction that the check must not use.
	ctx, fail := context.WithCancelCause(context.Background())
	defer fail(nil)
	var checks []func()
	for _, r := range reservations {
		if r.client.config.IsVisible == nil {
			continue
		}
		for counter, seq := range r.numbers {
			checks = append(checks, func() {
				if err := r.client.findRecord(ctx, counter, seq); err != nil {
					fail(fmt.Errorf("%w: number %d of %s %+q: %w", ErrNotVisible, seq, counter.kind, counter.name, err))
				}
			})
		}
	}
	inParallel(ctx, checks, func(check func()) { check() })
	return context.Cause(ctx)
}

// findRecord keeps its time limit even if IsVisible ignores the context.
func (c *Client) findRecord(ctx context.Context, counter Counter, seq int64) error {
	ctx, stop := context.WithTimeout(ctx, visibleWithin)
	defer stop()
	result := make(chan error, 1)
	go func() {
		defer func() {
			if cause := recover(); cause != nil { // No caller could recover it on this goroutine.
				result <- fmt.Errorf("IsVisible panicked: %v", cause)
			}
		}()
		isVisible, err := c.config.IsVisible(ctx, counter, seq)
		if err == nil && !isVisible {
			err = errNoRecord
		}
		result <- err
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return fmt.Errorf("IsVisible took more than %v; it may be waiting for a connection: %w", visibleWithin, ctx.Err())
	}
}
