package seqsvr

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const scopeReservationsMax = 10_000

// Scope wraps ONE transaction: run must begin it, and return nil only after its commit. Every Write and WriteMany with
// the context of run, on any Client, is settled after that, and after all scopes that were open around this one.
// A scope holds at most 10,000 numbers, including those of nested scopes. Give each retry a scope of its own.
//
// If run fails or panics, the numbers expire. If run itself wraps ErrRolledBack, they are freed when the outermost
// scope ends. Scope returns the error of run, or after a commit a [*LateCommitError] or ErrNotVisible.
//
// Prefer [Transaction], which also refuses a late commit and recognizes a rollback.
func (c *Client) Scope(ctx context.Context, run func(ctx context.Context) error) error {
	return runScope(ctx, run)
}

func runScope(ctx context.Context, run func(ctx context.Context) error) error {
	inner, chain := openScope(ctx, nil)
	defer chain.end(errNoReturn)
	err := run(inner)
	endedAt := time.Now()
	writes, maySettle := chain.end(err)
	if maySettle {
		if err := endWrites(ctx, writes, endedAt); err != nil {
			return err
		}
	}
	if err != nil {
		return scopesOf(ctx).handled(err)
	}
	return lateCommitOf(writes, endedAt)
}

func openScope(ctx context.Context, attempt *attempt) (context.Context, scopeChain) {
	chain := scopeChain{&scope{attempt: attempt}}
	if outer := scopesOf(ctx); outer.isJoined {
		chain = append(chain, outer.chain.open()...)
	}
	return context.WithValue(ctx, scopesKey{}, scopes{chain, true}), chain
}

// Independent returns a context whose writes and scopes do not join the scope of ctx. Use it for background work, and
// for anything else that commits in a transaction of its own.
func Independent(ctx context.Context) context.Context {
	return context.WithValue(ctx, scopesKey{}, scopes{chain: scopesOf(ctx).chain})
}

type scopesKey struct{}

// scopes is what a context carries. isJoined is false without a scope, and after Independent.
type scopes struct {
	chain    scopeChain
	isJoined bool
}

// scopeChain has a scope, and then those that were open around it when it began.
type scopeChain []*scope

// scopeLock guards all scopes, because writes move between them. It is never held during a wait.
var scopeLock sync.Mutex

type scope struct {
	// attempt is nil unless the scope runs the work of a Transaction. It never changes.
	attempt            *attempt
	isEnded, hasFailed bool
	reservationCount   int
	// writes has only those whose save function has returned.
	writes []*scopedWrite
}

// scopedWrite is cancelled if it is rolled back, and settled if it is saved. Otherwise it expires.
type scopedWrite struct {
	reservation           *Reservation
	isSaved, isRolledBack bool
	// late is nil until the settle has ended.
	late atomic.Pointer[[]Counter]
}

func scopesOf(ctx context.Context) scopes {
	found, _ := ctx.Value(scopesKey{}).(scopes)
	return found
}

// joined returns the open scopes to which a call with this context belongs.
func (s scopes) joined() scopeChain {
	if !s.isJoined {
		return nil
	}
	return s.chain.open()
}

// handled keeps a rollback from also cancelling the writes of the scopes that its error passes through.
func (s scopes) handled(err error) error {
	if s.chain != nil && errors.Is(err, ErrRolledBack) {
		return &handledRollback{err}
	}
	return err
}

func (chain scopeChain) open() scopeChain {
	scopeLock.Lock()
	defer scopeLock.Unlock()
	return slices.DeleteFunc(slices.Clone(chain), func(it *scope) bool { return it.isEnded })
}

func (chain scopeChain) attempts() (attempts []*attempt) {
	for _, it := range chain {
		if it.attempt != nil {
			attempts = append(attempts, it.attempt)
		}
	}
	return attempts
}

// count adds to the reservations of each open scope, unless one would exceed its limit.
func (chain scopeChain) count(added int) error {
	scopeLock.Lock()
	defer scopeLock.Unlock()
	for _, it := range chain {
		if total := it.reservationCount + added; !it.isEnded && total > scopeReservationsMax {
			const text = "seqsvr: a scope must hold at most %d reservations, got %d: use smaller transactions"
			return withCode("RESOURCE_EXHAUSTED", fmt.Errorf(text, scopeReservationsMax, total))
		}
	}
	for _, it := range chain {
		it.reservationCount += added
	}
	return nil
}

// add returns false if the scope has ended.
func (s *scope) add(write *scopedWrite) bool {
	scopeLock.Lock()
	defer scopeLock.Unlock()
	if !s.isEnded {
		s.writes = append(s.writes, write)
	}
	return !s.isEnded
}

// end passes the writes of the innermost scope to the next open one, or returns them. A second call does nothing.
func (chain scopeChain) end(err error) (writes []*scopedWrite, maySettle bool) {
	isUnknown, isRolledBack := err != nil && !errors.Is(err, ErrRolledBack), isNewRollback(err)
	scopeLock.Lock()
	defer scopeLock.Unlock()
	own := chain[0]
	if own.isEnded {
		return nil, false
	}
	writes = own.writes
	own.writes, own.isEnded, own.hasFailed = nil, true, err != nil
	if isUnknown {
		return nil, false // The commit may still land, even with the records of a block that reported a rollback.
	}
	for _, write := range writes {
		write.isSaved = write.isSaved && err == nil
		write.isRolledBack = write.isRolledBack || isRolledBack
	}
	if slices.ContainsFunc(chain[1:], func(it *scope) bool { return it.hasFailed }) {
		return writes, false
	}
	for _, outer := range chain[1:] {
		if !outer.isEnded {
			outer.writes = append(outer.writes, writes...)
			return nil, false
		}
	}
	return writes, true
}

// endWrites settles or cancels the writes under one time limit. It fails only if the visibility check does.
func endWrites(ctx context.Context, writes []*scopedWrite, endedAt time.Time) error {
	var saved []*Reservation
	for _, write := range writes {
		if write.isSaved {
			saved = append(saved, write.reservation)
		}
	}
	if err := checkVisible(saved...); err != nil {
		return fmt.Errorf("%w; the scope's function succeeded, so its transaction may be committed", err)
	}
	detach(ctx, endGrace, func(ctx context.Context) {
		ctx, stop := context.WithTimeout(ctx, resendFor)
		defer stop()
		inParallel(ctx, writes, func(write *scopedWrite) {
			if write.isRolledBack {
				_ = write.reservation.Cancel(ctx) // It logs its failure.
			} else if write.isSaved {
				write.late.Store(new(write.reservation.settle(ctx, endedAt)))
			}
		})
	})
	return nil
}

// lateCommitOf returns nil if all records were in time. The clock decides for those without an answer.
func lateCommitOf(writes []*scopedWrite, committedAt time.Time) error {
	var err LateCommitError
	for _, write := range writes {
		late := write.reservation.lateByClock(committedAt)
		if answer := write.late.Load(); answer != nil {
			late = *answer
		}
		if write.isSaved {
			err.add(write.reservation, late)
		}
	}
	if err.Counters == nil {
		return nil
	}
	return &err
}
