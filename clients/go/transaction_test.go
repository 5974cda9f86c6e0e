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
