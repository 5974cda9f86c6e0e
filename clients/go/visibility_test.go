package seqsvr_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"seqsvr"
)

func (g *gateway) checkWith(isVisible func(context.Context, seqsvr.Counter, int64) (bool, error)) {
	g.client, _ = seqsvr.Config{IsVisible: isVisible}.New(g.rdb)
}

func TestAFailedVisibilityCheckNamesItsRecordAndSettlesNothing(t *testing.T) {
	for cause, answer := range map[string]func() (bool, error){
		"a transaction is open":       func() (bool, error) { return false, nil },
		errUnknown.Error():            func() (bool, error) { return true, errUnknown },
		"IsVisible panicked: bug":     func() (bool, error) { panic("bug") },
		"IsVisible took more than 2s": func() (bool, error) { time.Sleep(3 * time.Second); return true, nil },
	} {
		test(t, func(t *testing.T, g *gateway) {
			g.checkWith(func(_ context.Context, counter seqsvr.Counter, _ int64) (bool, error) {
				if counter.Name() == "other" {
					return answer()
				}
				return true, nil
			})
			plain := g.write("other", nil)
			for at, write := range []step{plain, g.writeMany(group...), g.scoped(g.write("a", nil), plain)} {
				err := write(t.Context())
				is(t, err, seqsvr.ErrNotVisible)
				equal(t, strings.Contains(err.Error(), fmt.Sprintf(`number %d of key "other": %s`, 1+2*at, cause)), true)
			}
			equal(t, g.ended(), "")
		})
	}
}

func TestVisibilityCheckRunsAfterTheCommitForSavedRecordsWithItsOwnContext(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		type txKey struct{}
		request, commit := context.WithCancel(context.WithValue(t.Context(), txKey{}, "tx"))
		g.checkWith(func(ctx context.Context, counter seqsvr.Counter, _ int64) (bool, error) {
			return request.Err() != nil && counter.Name() == "a" && ctx.Value(txKey{}) == nil, ctx.Err()
		})
		is(t, g.scoped(
			g.scoped(g.write("a", nil)),
			g.write("b", seqsvr.ErrRolledBack),
			g.write("c", errUnknown),
			func(context.Context) error { commit(); return nil },
		)(request), nil)
		equal(t, g.ended(), "a+ b-")
	})
}

func TestVisibilityChecksRunEightAtOnceAndDoNotMakeARecordLate(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.checkWith(func(context.Context, seqsvr.Counter, int64) (bool, error) { time.Sleep(time.Second); return true, nil })
		var counters []seqsvr.Counter
		for uid := range uint64(8 * 11) {
			counters = append(counters, seqsvr.UID(uid))
		}
		for _, write := range []step{g.writeMany(counters...), g.scoped(g.writeMany(counters...))} {
			start := time.Now()
			is(t, write(t.Context()), nil)
			equal(t, time.Since(start), 11*time.Second)
		}
	})
}
