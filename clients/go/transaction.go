package seqsvr

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
)

// TransactionOption declares something about the work of a [Transaction].
type TransactionOption int

const (
	// Repeatable declares that the work has no effect outside its transaction. The outermost transaction then runs up
	// to five times, while it is certainly rolled back by ErrExpired, a serialization failure, a deadlock or the mark.
	Repeatable TransactionOption = iota + 1
	// HasMark declares that every table with numbers that the work writes has the mark, so no commit is late.
	HasMark
)

const (
	transactionRunsMax = 5
	repeatBackoffBase  = 20 * time.Millisecond
)

// Transaction runs work in a transaction of your database library, and settles its writes after the commit. Give
// Write and WriteMany the context of work.
//
// begin must commit only after run has returned nil. Otherwise it must roll back, and then return the SAME error or
// call run again. That frees the numbers, and so does an error with ErrRolledBack, or the SQLState 40001 or 40P01.
// After any other error or a panic, readers wait for the write timeout.
//
// Before the commit, run awaits running writes, and calls the method Flush() error of tx if that exists. It returns
// ErrExpired if a number has under a tenth of its time left. Once work has failed, no save function starts.
//
// After a commit, the error is nil, a [*LateCommitError] or ErrNotVisible: do NOT repeat the transaction then.
// Nesting and limits are those of [Client.Scope].
func Transaction[Tx any](
	ctx context.Context,
	begin func(ctx context.Context, run func(Tx) error) error,
	work func(ctx context.Context, tx Tx) error,
	options ...TransactionOption,
) error {
	isRepeatable := slices.Contains(options, Repeatable) && len(scopesOf(ctx).joined()) == 0
	for run := 1; ; run++ {
		isRolledBack, err := runTransaction(ctx, begin, work)
		if _, isLate := errors.AsType[*LateCommitError](err); isLate && slices.Contains(options, HasMark) {
			return nil
		}
		mayPass := isRepeatable && isRolledBack && (errors.Is(err, ErrExpired) || isConflict(err) || isMySQLConflict(err))
		if !mayPass || run == transactionRunsMax || !sleep(ctx, rand.N(repeatBackoffBase<<(run-1))) {
			return err
		}
	}
}

func runTransaction[Tx any](
	ctx context.Context,
	begin func(ctx context.Context, run func(Tx) error) error,
	work func(ctx context.Context, tx Tx) error,
) (isRolledBack bool, err error) {
	var t transaction
	var failure error
	err = runScope(ctx, func(ctx context.Context) (outcome error) {
		beginErr := errNoReturn
		defer func() {
			outcome, failure = t.end(beginErr)
			isRolledBack = errors.Is(outcome, ErrRolledBack)
		}()
		beginErr = begin(ctx, func(tx Tx) error {
			return t.run(ctx, tx, func(ctx context.Context) error { return work(ctx, tx) })
		})
		return nil
	})
	if _, isLate := errors.AsType[*LateCommitError](failure); isLate {
		// Wrapping the error of an independent transaction would claim that this one has committed.
		const text = "seqsvr: the transaction failed, because another one inside it committed late: %v"
		return false, withCode("ABORTED", fmt.Errorf(text, failure))
	}
	if failure != nil {
		return isRolledBack, scopesOf(ctx).handled(failure)
	}
	return false, err
}

// transaction keeps the scope of the last attempt open until begin shows what became of it.
type transaction struct {
	lock         sync.Mutex
	last         scopeChain
	workErr      error
	hasSucceeded bool
	hasEnded     bool
}

func (t *transaction) run(ctx context.Context, tx any, work func(context.Context) error) error {
	t.lock.Lock()
	defer t.lock.Unlock()
	if t.hasEnded {
		return errUnawaitedRun
	}
	if t.workErr != nil {
		t.endLast(ErrRolledBack)
	} else {
		t.endLast(errUnknownOutcome) // If work that succeeded runs again, its COMMIT may still take effect.
	}
	current := newAttempt()
	ctx, t.last = openScope(ctx, current)
	t.workErr, t.hasSucceeded = nil, false
	defer func() {
		if !t.hasSucceeded {
			current.stop()
		}
	}()
	if t.workErr = work(ctx); t.workErr == nil {
		t.workErr = prepareCommit(current, tx)
	}
	t.hasSucceeded = t.workErr == nil
	return t.workErr
}

func prepareCommit(current *attempt, tx any) error {
	session, canFlush := tx.(interface{ Flush() error })
	if err := current.awaitWrites(); err != nil || !canFlush {
		return err
	}
	if err := session.Flush(); err != nil {
		return err
	}
	return current.awaitWrites()
}

// end returns the error with which the scopes end, and the error for the caller.
func (t *transaction) end(beginErr error) (outcome, failure error) {
	isAwaited := t.lock.TryLock()
	if !isAwaited {
		t.lock.Lock()
	}
	defer t.lock.Unlock()
	t.hasEnded = true
	if beginErr != nil || !t.hasSucceeded || !isAwaited {
		outcome, failure = errUnknownOutcome, cmp.Or(beginErr, t.workErr, errUnawaitedRun)
	}
	if isAwaited && provesRollback(beginErr, t.workErr) {
		outcome = ErrRolledBack
	}
	t.endLast(outcome)
	return outcome, failure
}

// endLast passes the attempt's writes to the scope around begin, or lets them expire.
func (t *transaction) endLast(outcome error) {
	if t.last == nil {
		return
	}
	if outcome != nil {
		t.last[0].attempt.stop()
	}
	t.last.end(outcome)
}

// provesRollback does not trust an error that only wraps that of the work, because it may report a failed ROLLBACK.
func provesRollback(err, workErr error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok && len(joined.Unwrap()) == 1 {
		if provesRollback(joined.Unwrap()[0], workErr) { // As from errors.Join(err, tx.Rollback()).
			return true
		}
	}
	// The operator == panics on errors that hold a slice.
	return err != nil && reflect.DeepEqual(err, workErr) || reportsRollback(err) && !reportsRollback(workErr)
}

func reportsRollback(err error) bool { return isConflict(err) || isNewRollback(err) }

// isConflict recognises a serialization failure, which the mark also reports, and a deadlock.
func isConflict(err error) bool {
	var sqlErr interface{ SQLState() string }
	return errors.As(err, &sqlErr) && (sqlErr.SQLState() == "40001" || sqlErr.SQLState() == "40P01")
}

// isMySQLConflict reads the text, because the driver's error has no method for its SQLSTATE. That proves no rollback.
func isMySQLConflict(err error) bool { return strings.Contains(err.Error(), " (40001): ") }
