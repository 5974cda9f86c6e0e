package seqsvr_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"seqsvr"
)

// These tests cover what is specific to Go. The scenarios of all languages run against a cluster.

// fieldErrors cannot be compared with ==.
type fieldErrors []string

func (fieldErrors) Error() string { return "invalid fields" }

// inTransaction runs the steps as the work. begin returns what report makes of the last one's result.
func inTransaction(report func(error) error, steps ...step) step {
	begin := func(_ context.Context, run func(any) error) error { return report(run(nil)) }
	return func(ctx context.Context) error {
		return seqsvr.Transaction(ctx, begin, func(ctx context.Context, _ any) (err error) {
			for _, next := range steps {
				err = next(ctx)
			}
			return err
		})
	}
}

func unchanged(err error) error { return err }

func TestTransactionFreesItsNumbersOnlyIfBeginPassesTheErrorOn(t *testing.T) {
	for _, row := range []struct {
		report func(error) error
		ending string
	}{
		{unchanged, "a-"},
		{func(err error) error { return errors.Join(err, nil) }, "a-"},
		{func(err error) error { return errors.Join(err, seqsvr.ErrRolledBack) }, "a-"},
		{func(err error) error { return errors.Join(err, errUnknown) }, ""},
		{func(err error) error { return fmt.Errorf("%w, and the ROLLBACK failed", err) }, ""},
	} {
		test(t, func(t *testing.T, g *gateway) {
			err := inTransaction(row.report, g.write("a", fieldErrors{"body"}))(t.Context())
			equal(t, errors.As(err, new(fieldErrors)), true)
			equal(t, g.ended(), row.ending)
		})
	}
}

func TestTransactionCommitsOnlyWithATenthOfTheTimeLeft(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		is(t, inTransaction(unchanged, g.write("a", nil), pausing(writeTimeout*89/100))(t.Context()), nil)
		is(t, inTransaction(unchanged, g.write("b", nil), pausing(writeTimeout*91/100))(t.Context()), seqsvr.ErrExpired)
		equal(t, g.ended(), "a+ b-")
	})
}

func TestAPanicStopsTheWritesOfATransactionAndLetsThemExpire(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		var leaked context.Context
		defer func() {
			equal(t, recover(), any("bug"))
			equal(t, seqsvr.Code(g.write("b", nil)(leaked)), "ABORTED")
			equal(t, g.ended(), "")
		}()
		inTransaction(unchanged, g.write("a", nil), func(ctx context.Context) error {
			leaked = ctx
			return errorOf(g.client.Write(ctx, inbox, func(int64) error { panic("bug") }))
		})(t.Context())
	})
}

func TestTransactionAwaitsTheWritesOfItsGoroutines(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		is(t, inTransaction(unchanged, func(ctx context.Context) error {
			go g.client.Write(ctx, seqsvr.Key("a"), taking(2*time.Second))
			go g.client.Write(ctx, seqsvr.Key("b"), taking(3*time.Second))
			return nil
		}, pausing(time.Second))(t.Context()), nil)
		equal(t, g.ended(), "a+ b+")
	})
}

func TestBeginMustCallRun(t *testing.T) {
	err := seqsvr.Transaction(t.Context(), func(context.Context, func(any) error) error { return nil }, nil)
	equal(t, seqsvr.Code(err), "INVALID_ARGUMENT")
}

type sqlError string

func (e sqlError) Error() string    { return "the database says " + string(e) }
func (e sqlError) SQLState() string { return string(e) }

// runsOf returns how often a transaction runs the work, whose begin returns what report makes of its result.
func runsOf(ctx context.Context, report func(error) error, work step, options ...seqsvr.TransactionOption) (int, error) {
	count := 0
	begin := func(_ context.Context, run func(any) error) error { return report(run(nil)) }
	err := seqsvr.Transaction(ctx, begin, func(ctx context.Context, _ any) error {
		count++
		return work(ctx)
	}, options...)
	return count, err
}

func TestARepeatableTransactionRunsAgainOnlyAfterACertainRollbackThatMayPass(t *testing.T) {
	loseRollback := func(err error) error { return fmt.Errorf("%w, and the ROLLBACK failed", err) }
	for _, row := range []struct {
		report func(error) error
		err    error
		count  int
	}{
		{unchanged, sqlError("40001"), 5},
		{unchanged, fmt.Errorf("saving: %w", sqlError("40P01")), 5},
		{unchanged, errors.New("Error 1644 (40001): a reader has passed"), 5},
		{unchanged, seqsvr.ErrExpired, 5},
		{func(error) error { return sqlError("40001") }, nil, 5},
		{unchanged, sqlError("23505"), 1},
		{loseRollback, sqlError("40001"), 1},
		{func(error) error { return errUnknown }, nil, 1},
	} {
		test(t, func(t *testing.T, _ *gateway) {
			count, err := runsOf(t.Context(), row.report, func(context.Context) error { return row.err }, seqsvr.Repeatable)
			equal(t, count, row.count)
			equal(t, err != nil, true)
		})
	}
}

func TestOnlyTheOutermostTransactionRepeatsAndOnlyIfItMay(t *testing.T) {
	test(t, func(t *testing.T, _ *gateway) {
		conflict := func(context.Context) error { return sqlError("40001") }
		count, _ := runsOf(t.Context(), unchanged, func(ctx context.Context) error {
			nested, err := runsOf(ctx, unchanged, conflict, seqsvr.Repeatable)
			independent, _ := runsOf(seqsvr.Independent(ctx), unchanged, conflict, seqsvr.Repeatable)
			equal(t, [2]int{nested, independent}, [2]int{1, 5})
			return err
		}, seqsvr.HasMark)
		equal(t, count, 1)
	})
}

func TestALateCommitIsASuccessOnlyWithTheMark(t *testing.T) {
	for option, wanted := range map[seqsvr.TransactionOption]error{seqsvr.Repeatable: seqsvr.ErrLate, seqsvr.HasMark: nil} {
		test(t, func(t *testing.T, g *gateway) {
			slowCommit := func(err error) error {
				time.Sleep(2 * writeTimeout)
				return err
			}
			count, err := runsOf(t.Context(), slowCommit, g.write("a", nil), option)
			is(t, err, wanted)
			equal(t, count, 1)
		})
	}
}
