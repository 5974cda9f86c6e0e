package seqsvr_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"seqsvr"
)

// The rules that feeds share in all languages are tested in test/clients/feed.suite.ts.

func feedOptions[ID seqsvr.FeedID](g *gateway, raise func(string) string) seqsvr.FeedOptions[ID, int64] {
	g.on("SEQ.STABLE", rule{reply: "*1\r\n" + array(inbox.Name(), "5")})
	return seqsvr.FeedOptions[ID, int64]{
		Read:       func(context.Context, ID, int64, int) ([]int64, error) { return nil, nil },
		Seq:        func(seq int64) int64 { return seq },
		Counter:    func(ID) seqsvr.Counter { return inbox },
		RaiseMarks: func(_ context.Context, batch string) (string, error) { return raise(batch), nil },
	}
}

func syncOnce[ID seqsvr.FeedID](t *testing.T, g *gateway, id ID, cursor any, raise func(string) string) error {
	feed, err := seqsvr.NewFeed(g.client, feedOptions[ID](g, raise))
	is(t, err, nil)
	return errorOf(feed.Sync(t.Context(), id, cursor, 0))
}

func TestAFeedAcceptsIntegersAndBytes(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		batches := ""
		raise := func(batch string) string { batches += batch; return "5" }
		is(t, errors.Join(syncOnce(t, g, time.March, "", raise), syncOnce(t, g, []byte{0, 255}, int64(4), raise)), nil)
		equal(t, batches, `[["3","5"]][[{"hex":"00ff"},"5"]]`)
		equal(t, seqsvr.Code(syncOnce(t, g, "\xff", 0, raise)), "INVALID_ARGUMENT")
		equal(t, seqsvr.Code(syncOnce(t, g, "ada", 4.0, raise)), "INVALID_ARGUMENT")
	})
}

func TestAFeedOfIntegersNeedsACounter(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		options := feedOptions[int](g, nil)
		options.Counter = nil
		equal(t, seqsvr.Code(errorOf(seqsvr.NewFeed(g.client, options))), "INVALID_ARGUMENT")
	})
}

func TestAPanicInRaiseMarksFailsOnlyItsCallers(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		err := syncOnce(t, g, "ada", 0, func(string) string { panic("no pool") })
		equal(t, strings.Contains(fmt.Sprint(err), "panicked: no pool"), true)
	})
}

func TestTheRaisesOfAStuckCounterEndWithoutACaller(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		start, calls := time.Now(), make(chan time.Duration, 1000)
		is(t, syncOnce(t, g, "ada", 0, func(string) string { calls <- time.Since(start); return "0" }), nil)
		time.Sleep(time.Minute)
		var last time.Duration
		for len(calls) > 0 {
			last = <-calls
		}
		equal(t, last, 30*time.Second)
	})
}
