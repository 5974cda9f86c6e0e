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
	// framesMax bounds the search for an enclosing save function. A write below more frames waits like any other.
	framesMax = 512
)

// Write is WriteMany for one counter.
func (c *Client) Write(ctx context.Context, counter Counter, save func(seq int64) error) (int64, error) {
	return onlySeq(c.WriteMany(ctx, []Counter{counter}, func(seqs []int64) error { return save(seqs[0]) }))
}

// WriteRepeatable is WriteManyRepeatable for one counter.
func (c *Client) WriteRepeatable(ctx context.Context, counter Counter, save func(seq int64) error) (int64, error) {
	return onlySeq(c.WriteManyRepeatable(ctx, []Counter{counter}, func(seqs []int64) error { return save(seqs[0]) }))
}

// WriteMany numbers a record for 1 to 1,000 keys, or as many uids, so that no reader misses it.
//
// save runs at most once. It gets a number for each counter, and returns nil after its commit. If that was late,
// WriteMany returns the numbers together with a [*LateCommitError]. An error that wraps ErrRolledBack frees the
// numbers. After any other error of WriteMany the record may exist without reaching readers: write it again.
//
// While save functions outlast the write timeout, the Client runs only a few at once. A new write then waits up to
// 5 s for its turn, or fails with ErrSlowDatabase.
//
// If ctx comes from [Transaction] or [Client.Scope], save does not wait for a turn, and does not commit.
// If it returns late, the error is ErrExpired. A write that outlasts its scope is never settled, and logs a warning.
//
// ctx ends every wait except those for save and Config.IsVisible. The reservation is settled or cancelled even if ctx
// is done, which delays the return by at most 100 ms.
func (c *Client) WriteMany(ctx context.Context, counters []Counter, save func(seqs []int64) error) ([]int64, error) {
	return c.write(ctx, counters, save, c.writeOnce)
}

// WriteManyRepeatable is WriteMany for a save function that is safe to repeat: it must upsert by the record's id and
// KEEP THE HIGHER NUMBER. If it was late, it runs again with higher numbers, up to five times in all, and then the
// error is ErrLate. In a [Transaction] or [Client.Scope], it runs once.
func (c *Client) WriteManyRepeatable(
	ctx context.Context, counters []Counter, save func(seqs []int64) error,
) ([]int64, error) {
	return c.write(ctx, counters, save, c.writeUntilInTime)
}

func onlySeq(seqs []int64, err error) (int64, error) {
	if seqs == nil {
		return 0, err
	}
	return seqs[0], err
}

// write calls run, unless ctx has a scope.
func (c *Client) write(
	ctx context.Context, counters []Counter, save func([]int64) error,
	run func(context.Context, []Counter, func([]int64) error) ([]int64, error),
) ([]int64, error) {
	if err := c.checkGroup(counters); err != nil {
		return nil, err
	}
	scopes := scopesOf(ctx)
	if scopes.isJoined {
		run = c.writeInScope
	}
	seqs, err := run(ctx, counters, save)
	return seqs, scopes.handled(err)
}

func (c *Client) writeInScope(
	ctx context.Context, counters []Counter, save func([]int64) error,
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
	err = errNoReturn // This remains if save panics.
	if err = runSave(reservation, save).err; err == nil && reservation.lateByClock(time.Now()) != nil {
		err = ErrExpired
	}
	if !chain[0].add(&scopedWrite{reservation: reservation, isSaved: err == nil, isRolledBack: isNewRollback(err)}) {
		warn(fmt.Sprintf("a write to %+q is not settled, so its readers wait for the write timeout", counters[0].name),
			"its scope has ended; give background work its own Scope, or an Independent context")
	}
	if err != nil {
		return nil, err
	}
	return slices.Clone(reservation.Seqs), nil
}

func (c *Client) writeOnce(ctx context.Context, counters []Counter, save func([]int64) error) ([]int64, error) {
	reservation, err := c.reserveAndSave(ctx, counters, false, save)
	if _, isLate := errors.AsType[*LateCommitError](err); isLate {
		// Wrapping the error of a nested write or transaction would claim that this record is committed.
		const text = "seqsvr: the write failed, because another one inside it committed late: %v"
		return nil, withCode("ABORTED", fmt.Errorf(text, err))
	}
	if err != nil {
		return nil, err
	}
	late, err := checkAndSettle(ctx, reservation)
	if err != nil {
		return nil, err
	}
	if len(late) == 0 {
		return reservation.Seqs, nil
	}
	lateCommit := &LateCommitError{}
	lateCommit.add(reservation, late)
	return reservation.Seqs, lateCommit
}

func (c *Client) writeUntilInTime(ctx context.Context, counters []Counter, save func([]int64) error) ([]int64, error) {
	seqs, newest := make([]int64, len(counters)), make(map[Counter]int64, len(counters))
	pending := counters
	for round := range roundsMax {
		if round > 0 {
			c.delays.noteLateRecord(pending[0])
		}
		reservation, err := c.reserveAndSave(ctx, pending, round > 0, func(taken []int64) error {
			for at, counter := range pending {
				newest[counter] = max(newest[counter], taken[at])
			}
			for at, counter := range counters {
				seqs[at] = newest[counter]
			}
			return save(slices.Clone(seqs))
		})
		if err != nil && round > 0 {
			// Wrapping ErrRolledBack would deny the commit of the first round.
			return nil, fmt.Errorf("%w, and storing it again failed: %v", ErrLate, err)
		}
		if err != nil {
			return nil, err
		}
		if pending, err = checkAndSettle(ctx, reservation); err != nil {
			return nil, err
		}
		if len(pending) == 0 {
			return seqs, nil
		}
	}
	return nil, fmt.Errorf("%w, %d times", ErrLate, roundsMax)
}

// checkAndSettle returns the counters that were late. Call it immediately after the commit.
func checkAndSettle(ctx context.Context, reservation *Reservation) (late []Counter, err error) {
	committedAt := time.Now()
	if err := checkVisible(reservation); err != nil {
		return nil, err
	}
	return reservation.settle(ctx, committedAt), nil
}

// reserveAndSave frees the numbers after a rollback. After any other error the record may still be committed, so they
// must expire.
func (c *Client) reserveAndSave(
	ctx context.Context, counters []Counter, isRepeat bool, save func([]int64) error,
) (*Reservation, error) {
	reservation, result := c.saveInTurn(ctx, counters, isRepeat, save)
	// Once the time is over, a cancel only shows the owner that this writer was slow, and not dead.
	isOver := result.err != nil && result.took >= result.lasts
	if reservation != nil && (errors.Is(result.err, ErrRolledBack) || isOver) {
		_ = reservation.Cancel(ctx) // It logs its failure, and the caller needs the error of save.
	}
	return reservation, result.err
}

// saveInTurn is the part of a round that the limiter counts. It returns the reservation also if save fails.
func (c *Client) saveInTurn(
	ctx context.Context, counters []Counter, isRepeat bool, save func([]int64) error,
) (*Reservation, saveResult) {
	var permit *window
	// A nested write never waits, because its caller may hold what the running writes need.
	if c.limiter.isActive() && len(scopesOf(ctx).chain.open()) == 0 && !isInsideSave() {
		var err error
		if permit, err = c.limiter.acquire(ctx, isRepeat); err != nil {
			return nil, saveResult{err: err}
		}
	}
	var result saveResult
	defer func() { c.limiter.release(permit, result) }()
	reservation, err := c.Reserve(ctx, counters...)
	if err != nil {
		return nil, saveResult{err: err}
	}
	result = runSave(reservation, save)
	return reservation, result
}

func runSave(reservation *Reservation, save func([]int64) error) saveResult {
	start := time.Now()
	err := save(slices.Clone(reservation.Seqs))
	return saveResult{took: time.Since(start), lasts: reservation.lasts, err: err}
}

// isInsideSave looks for runSave on the stack, because a save function gets no context that could carry a mark.
func isInsideSave() bool {
	name := runtime.FuncForPC(reflect.ValueOf(runSave).Pointer()).Name()
	callers := make([]uintptr, framesMax)
	for frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)]); ; {
		if frame, hasMore := frames.Next(); frame.Function == name || !hasMore {
			return frame.Function == name
		}
	}
}
