package seqsvr_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"seqsvr"
)

var errUnknown = errors.New("COMMIT timed out")

// step is a part of a transaction.
type step = func(context.Context) error

// scoped runs the steps in a scope, which returns the result of the last one.
func (g *gateway) scoped(steps ...step) step {
	return func(ctx context.Context) error {
		return g.client.Scope(ctx, func(ctx context.Context) (err error) {
			for _, next := range steps {
				err = next(ctx)
			}
			return err
		})
	}
}

func (g *gateway) write(key string, result error) step {
	return func(ctx context.Context) error {
		return errorOf(g.client.Write(ctx, seqsvr.Key(key), func(int64) error { return result }))
	}
}

func (g *gateway) writeMany(counters ...seqsvr.Counter) step {
	return func(ctx context.Context) error {
		return errorOf(g.client.WriteMany(ctx, counters, func([]int64) error { return nil }))
	}
}

func returning(err error) step { return func(context.Context) error { return err } }

func pausing(duration time.Duration) step {
	return func(context.Context) error { time.Sleep(duration); return nil }
}

func rollingBack(inner step) step {
	return func(ctx context.Context) error { return errors.Join(inner(ctx), seqsvr.ErrRolledBack) }
}

func wrapping(inner step) step {
	return func(ctx context.Context) error { return fmt.Errorf("wrapped: %w", inner(ctx)) }
}

func independently(inner step) step {
	return func(ctx context.Context) error { return inner(seqsvr.Independent(ctx)) }
}

// ended lists the keys of all settles with "+", and those of all cancels with "-".
func (g *gateway) ended() string {
	var found []string
	for verb, sign := range map[string]string{"SEQ.SETTLE": "+", "SEQ.CANCEL": "-"} {
		for _, args := range g.sent(verb) {
			_, keys, _ := strings.Cut(strings.Fields(args)[0], ":")
			found = append(found, keys+sign)
		}
	}
	slices.Sort(found)
	return strings.Join(found, " ")
}

func TestScopeSettlesCancelsOrExpiresEachWriteWhenTheOutermostScopeEnds(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		rollback, commit := seqsvr.ErrRolledBack, returning(nil)
		b := g.write("b", nil)
		for _, row := range []struct {
			name   string
			steps  []step
			err    error
			ending string
		}{
			{"commit", []step{g.writeMany(group...)}, nil, "a+ inbox:other+"},
			{"failed commit", []step{returning(errUnknown)}, errUnknown, ""},
			{"rollback", []step{wrapping(returning(rollback))}, rollback, "a-"},
			{"duplicate key, rollback", []step{rollingBack(g.write("b", errors.New("duplicate")))}, rollback, "a- b-"},
			{"ignored save error", []step{g.write("b", errUnknown), commit}, nil, "a+"},
			{"ignored save rollback", []step{g.write("b", rollback), commit}, nil, "a+ b-"},
			{"propagated save rollback", []step{wrapping(g.write("b", rollback))}, rollback, "b-"},
			{"save rollback, rollback", []step{rollingBack(g.write("b", rollback))}, rollback, "a- b-"},
			{"inner commit", []step{g.scoped(b)}, nil, "a+ b+"},
			{"inner commit, failed commit", []step{g.scoped(b), returning(errUnknown)}, errUnknown, ""},
			{"inner commit, rollback", []step{rollingBack(g.scoped(b))}, rollback, "a- b-"},
			{"ignored inner error", []step{g.scoped(b, returning(errUnknown)), commit}, nil, "a+"},
			{"inner error, rollback", []step{rollingBack(g.scoped(b, returning(errUnknown)))}, rollback, "a-"},
			{"ignored inner rollback", []step{g.scoped(rollingBack(b)), commit}, nil, "a+ b-"},
			{"propagated inner rollback", []step{g.scoped(rollingBack(b))}, rollback, "b-"},
			{"inner rollback, failed commit", []step{g.scoped(rollingBack(b)), returning(errUnknown)}, errUnknown, ""},
		} {
			t.Log(row.name)
			g.log = nil
			is(t, g.scoped(g.write("a", nil), func(ctx context.Context) (err error) {
				for _, next := range row.steps {
					err = next(ctx)
				}
				equal(t, g.ended(), "")
				return err
			})(t.Context()), row.err)
			equal(t, g.ended(), row.ending)
		}
	})
}

func TestIndependentWorkEndsWithoutItsScope(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		is(t, g.scoped(
			g.write("a", nil),
			independently(g.write("b", nil)),
			independently(g.scoped(g.write("c", nil))),
			independently(g.write("d", seqsvr.ErrRolledBack)),
		)(t.Context()), seqsvr.ErrRolledBack)
		equal(t, g.ended(), "b+ c+ d-")
	})
}

func TestAWriteJoinsTheScopeOfItsContextOnAnyClient(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		is(t, seqsvr.New(nil).Scope(t.Context(), func(outer context.Context) error {
			write := func(context.Context) error { return g.write("a", nil)(outer) }
			is(t, g.scoped(write, returning(errUnknown))(outer), errUnknown)
			equal(t, g.ended(), "")
			return nil
		}), nil)
		equal(t, g.ended(), "a+")
	})
}

func TestAScopeThatOutlivesItsParentSettlesOnlyIfBothSucceed(t *testing.T) {
	for parentErr, ending := range map[error]string{nil: "a+", errUnknown: "", seqsvr.ErrRolledBack: ""} {
		for took, want := range map[time.Duration]error{2 * time.Second: nil, writeTimeout: seqsvr.ErrLate} {
			test(t, func(t *testing.T, g *gateway) {
				result := make(chan error, 1)
				is(t, g.scoped(func(ctx context.Context) error {
					go func() { result <- g.scoped(g.write("a", nil), pausing(took))(ctx) }()
					time.Sleep(time.Second)
					return parentErr
				})(t.Context()), parentErr)
				equal(t, g.ended(), "")
				is(t, <-result, want)
				equal(t, g.ended(), ending)
			})
		}
	}
}

func TestAWriteThatOutlastsItsScopeExpiresWithAWarning(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	for _, end := range []step{returning(nil), returning(seqsvr.ErrRolledBack), func(context.Context) error { panic(1) }} {
		var log strings.Builder
		slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
		test(t, func(t *testing.T, g *gateway) {
			var leaked context.Context
			func() {
				defer func() { recover() }()
				g.scoped(func(ctx context.Context) error {
					leaked = ctx
					go g.client.Write(ctx, inbox, taking(2*time.Second))
					return nil
				}, pausing(time.Second), end)(t.Context())
			}()
			is(t, g.write("after", nil)(leaked), nil)
			is(t, g.scoped(g.write("own", nil))(leaked), nil)
			time.Sleep(time.Minute)
			equal(t, g.ended(), "own+")
		})
		equal(t, strings.Count(log.String(), "its scope has ended"), 2)
	}
}

func TestAPanicSettlesNothing(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		defer func() { equal(t, []any{recover(), g.ended()}, []any{"bug", ""}) }()
		g.scoped(g.write("a", nil), func(context.Context) error { panic("bug") })(t.Context())
	})
}

func TestALateSaveInAScopeRunsOnceAndDoesNotClaimACommit(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		err := g.client.Scope(t.Context(), func(ctx context.Context) error {
			return errorOf(g.client.Write(ctx, inbox, taking(writeTimeout)))
		})
		is(t, err, seqsvr.ErrExpired)
		equal(t, errors.Is(err, seqsvr.ErrLate), false)
		equal(t, len(g.sent("SEQ.RESERVE")), 1)
	})
}

func TestWritesInAScopeDoNotWaitForTheLimiter(t *testing.T) {
	testLimited(t, func(t *testing.T, g *gateway) {
		startWrites(t, g, 4, taking(time.Minute))
		start := time.Now()
		is(t, g.scoped(g.write("a", nil), independently(g.write("b", nil)))(t.Context()), nil)
		equal(t, time.Since(start), 0)
		is(t, independently(g.write("c", nil))(t.Context()), seqsvr.ErrSlowDatabase)
	})
}

func TestALateCommitSettlesEverythingAndNamesTheLateNumbers(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		half := pausing(writeTimeout / 2)
		err := g.scoped(g.scoped(g.writeMany(inbox, other, inbox)), half, g.write("a", nil), half)(t.Context())
		equal[error](t, err, &seqsvr.LateCommitError{Counters: group, Seqs: []int64{1, 2}})
		late, _ := errors.AsType[*seqsvr.LateError](err)
		equal(t, late.Counters, group)
		equal(t, g.ended(), "a+ inbox:other:inbox+")

		g.on("SEQ.SETTLE", rule{reply: array("other")})
		err = g.scoped(g.writeMany(group...))(t.Context())
		equal[error](t, err, &seqsvr.LateCommitError{Counters: group[1:], Seqs: []int64{6}})
	})
}

func TestAWriteBeyondTheLimitOfItsScopesFailsBeforeItReserves(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		thousand := g.scoped(g.writeMany(slices.Repeat(group, 500)...))
		is(t, g.client.Scope(t.Context(), func(ctx context.Context) error {
			g.on("SEQ.RESERVE", wrongToken)
			equal(t, seqsvr.Code(thousand(ctx)), "UNAUTHENTICATED")
			g.on("SEQ.RESERVE", rule{})
			for range 10 {
				is(t, thousand(ctx), nil)
			}
			equal(t, seqsvr.Code(g.scoped(g.write("a", nil))(ctx)), "RESOURCE_EXHAUSTED")
			return nil
		}), nil)
		equal(t, []int{len(g.sent("SEQ.RESERVE")), len(g.sent("SEQ.SETTLE"))}, []int{11, 10})
	})
}

func TestScopeKeepsItsDeadlineAndSettlesInTheBackground(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.SETTLE", rule{delay: 2 * time.Second})
		start := time.Now()
		is(t, g.scoped(slices.Repeat([]step{g.write("a", nil)}, 50)...)(within(t, time.Second)), nil)
		equal(t, time.Since(start), 1100*time.Millisecond)
		equal(t, len(g.sent("SEQ.SETTLE")), 8)
		time.Sleep(time.Minute)
		equal(t, len(g.sent("SEQ.SETTLE")), 50)
	})
}

func TestAllSettlesOfAScopeShareOneTimeLimit(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.SETTLE", frozen)
		start := time.Now()
		is(t, g.scoped(slices.Repeat([]step{g.write("a", nil)}, 50)...)(t.Context()), nil)
		equal(t, time.Since(start).Truncate(time.Second), 30*time.Second)
	})
}

func TestCloseDoesNotSettleAnOpenScope(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		go g.scoped(g.write("a", nil), pausing(2*time.Second))(t.Context())
		time.Sleep(time.Second)
		g.client.Close()
		equal(t, g.ended(), "")
		time.Sleep(time.Second)
		equal(t, g.ended(), "a+")
	})
}
