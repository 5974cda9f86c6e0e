package seqsvr

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"time"
)

const (
	roundsMax = 5
	// framesMax bounds the search for an enclosing store function. A write below more frames waits like any other.
	framesMax = 512
)

// Write is WriteMany for one counter.
func (c *Client) Write(ctx context.Context, counter Counter, store func(seq int64) error) (int64, error) {
	seqs, err := c.WriteMany(ctx, []Counter{counter}, func(seqs []int64) error { return store(seqs[0]) })
	if err != nil {
		return 0, err
	}
	return seqs[0], nil
}

// WriteMany numbers a record for 1 to 1,000 keys, or as many uids, so that no reader misses it.
//
// store gets a number for each counter, and must return nil only after its commit. If it was late, it runs again with
// higher numbers, so it must upsert by the record's id and KEEP THE HIGHER NUMBER. An error that wraps ErrRolledBack
// frees the numbers. After any other error of WriteMany the record may exist without reaching readers: write it again.
//
// While store functions outlast the write timeout, the Client runs only a few at once. A new write then waits up to
// 5 s for its turn, or fails with ErrSlowDatabase.
//
// If ctx comes from [Transaction] or [Client.Scope], store runs once, without waiting for a turn, and does not commit.
// If it returns late, the error is ErrExpired. A write that outlasts its scope is never settled, and logs a warning.
//
// ctx ends every wait except those for store and Config.IsVisible. The reservation is settled or cancelled even if ctx
// is done, which delays the return by at most 100 ms.
func (c *Client) WriteMany(ctx context.Context, counters []Counter, store func(seqs []int64) error) ([]int64, error) {
	if err := checkGroup(counters); err != nil {
		return nil, err
	}
	scopes, write := scopesOf(ctx), c.writeAndSettle
	if scopes.isJoined {
		write = c.writeInScope
	}
	seqs, err := write(ctx, counters, store)
	return seqs, scopes.handled(err)
}

func (c *Client) writeInScope(
	ctx context.Context, counters []Counter, store func([]int64) error,
) (seqs []int64, err error) {
	chain := scopesOf(ctx).chain
	watched := &watchedWrite{attempts: chain.attempts()}
	if err := watched.admit(nil); err != nil {
		return nil, err
	}
	defer func() { watched.end(err) }()
	if err := chain.count(len(counters)); err != nil {
		return nil, err
	}
	reservation, err := c.Reserve(ctx, counters...)
	if err == nil {
		if err = watched.admit(reservation); err != nil {
			_ = reservation.Cancel(ctx) // It logs its failure.
		}
	}
	if err != nil {
		_ = chain.count(-len(counters)) // A decrease cannot exceed the limit.
		return nil, err
	}
	err = errNoReturn // This remains if store panics.
	if err = runStore(reservation, store).err; err == nil && reservation.lateByClock(time.Now()) != nil {
		err = ErrExpired
	}
	if !chain[0].add(&scopedWrite{reservation: reservation, isStored: err == nil, isRolledBack: isNewRollback(err)}) {
		warn("a write to "+counters[0].name+" is not settled, so its readers wait for the write timeout",
			"its scope has ended; give background work its own Scope, or an Independent context")
	}
	if err != nil {
		return nil, err
	}
	return slices.Clone(reservation.Seqs), nil
}

func (c *Client) writeAndSettle(ctx context.Context, counters []Counter, store func([]int64) error) ([]int64, error) {
	seqs, newest := make([]int64, len(counters)), make(map[Counter]int64, len(counters))
	pending := counters
	for round := range roundsMax {
		if round > 0 {
			c.delays.noteLateRecord(pending[0])
		}
		reservation, err := c.reserveAndStore(ctx, pending, round > 0, func(taken []int64) error {
			for at, counter := range pending {
				newest[counter] = max(newest[counter], taken[at])
			}
			for at, counter := range counters {
				seqs[at] = newest[counter]
			}
			return store(slices.Clone(seqs))
		})
		// After any other error the record may still be committed, so the reservation must expire.
		if reservation != nil && errors.Is(err, ErrRolledBack) {
			_ = reservation.Cancel(ctx) // It logs its failure, and the caller needs the error of store.
		}
		if err != nil && round > 0 {
			// Wrapping ErrRolledBack would deny the commit of the first round.
			return nil, fmt.Errorf("%w, and storing it again failed: %v", ErrLate, err)
		}
		if err != nil {
			return nil, err
		}
		committedAt := time.Now()
		if err := checkVisible(reservation); err != nil {
			return nil, err
		}
		if pending = reservation.settle(ctx, committedAt); len(pending) == 0 {
			return seqs, nil
		}
	}
	return nil, fmt.Errorf("%w, %d times", ErrLate, roundsMax)
}

// reserveAndStore is the part of a round that the limiter counts. It returns the reservation also if store fails.
func (c *Client) reserveAndStore(
	ctx context.Context, counters []Counter, isRepeat bool, store func([]int64) error,
) (reservation *Reservation, err error) {
	var permit *window
	// A nested write never waits, because its caller may hold what the running writes need.
	if c.limiter.isActive() && len(scopesOf(ctx).chain.open()) == 0 && !isInsideStore() {
		if permit, err = c.limiter.acquire(ctx, isRepeat); err != nil {
			return nil, err
		}
	}
	var result storeResult
	defer func() { c.limiter.release(permit, result) }()
	if reservation, err = c.Reserve(ctx, counters...); err != nil {
		return nil, err
	}
	result = runStore(reservation, store)
	return reservation, result.err
}

func runStore(reservation *Reservation, store func([]int64) error) storeResult {
	start := time.Now()
	err := store(slices.Clone(reservation.Seqs))
	return storeResult{took: time.Since(start), lasts: reservation.lasts, err: err}
}

// isInsideStore looks for runStore on the stack, because a store function gets no context that could carry a mark.
func isInsideStore() bool {
	name := runtime.FuncForPC(reflect.ValueOf(runStore).Pointer()).Name()
	callers := make([]uintptr, framesMax)
	for frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)]); ; {
		if frame, hasMore := frames.Next(); frame.Function == name || !hasMore {
			return frame.Function == name
		}
	}
}
