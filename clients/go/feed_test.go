package seqsvr_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unsafe"

	"seqsvr"
)

// The rules that feeds share in all languages are tested in test/clients/feed.suite.ts.

// stableRow answers that a counter is stable up to its latest number. Each range is an array of first, last and leftMs.
func stableRow(name, latest string, ranges ...string) rule {
	row := "*5" + array(name, latest, latest, "1")[len("*4"):]
	return rule{reply: fmt.Sprintf("*1\r\n%s*%d\r\n%s", row, len(ranges), strings.Join(ranges, ""))}
}

func feedOptions[ID seqsvr.FeedID](g *gateway, raise func(string) string) seqsvr.FeedOptions[ID, int64] {
	g.on("SEQ.STABLE", stableRow(inbox.Name(), "5"))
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
		raise := func(batch string) string { batches += batch; return "5,0" }
		is(t, errors.Join(syncOnce(t, g, time.March, "", raise), syncOnce(t, g, []byte{0, 255}, int64(0), raise)), nil)
		equal(t, batches, `[["3","5"],["3","0"]][[{"hex":"00ff"},"5"],[{"hex":"00ff"},"0"]]`)
		equal(t, seqsvr.Code(syncOnce(t, g, "\xff", 0, raise)), "INVALID_ARGUMENT")
		equal(t, seqsvr.Code(syncOnce(t, g, "ada", 4.0, raise)), "INVALID_ARGUMENT")
	})
}

func TestAResumeNamesItsIDByTheCRC32OfItsTextOrBytes(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		raise := func(string) string { return "5,0" }
		const resume = "r5~cbf43926"
		is(t, errors.Join(syncOnce(t, g, "123456789", resume, raise), syncOnce(t, g, 123456789, resume, raise)), nil)
		is(t, syncOnce(t, g, []byte("123456789"), resume, raise), nil)
		is(t, syncOnce(t, g, "12345678", resume, raise), seqsvr.ErrCursorAhead)
	})
}

func TestResumeAtTurnsANumberIntoAResumeAndKeepsAResume(t *testing.T) {
	for given, want := range map[any]string{42: "r42~v", "42": "r42~v", "": "r0~v", "r42.1-2": "r42.1-2", "4.2": ""} {
		resume, err := seqsvr.ResumeAt(given)
		equal(t, []any{resume, seqsvr.Argument(err) == "cursor"}, []any{want, want == ""})
	}
}

func TestAWaitMustBeBetweenZeroAndTenMinutes(t *testing.T) {
	const longest, refused = 10 * time.Minute, "INVALID_ARGUMENT"
	for wait, want := range map[time.Duration]string{-1: refused, 0: "", longest: "", longest + 1: refused} {
		test(t, func(t *testing.T, g *gateway) {
			feed, _ := countingFeed(t, g)
			syncErr := errorOf(feed.Sync(t.Context(), "ada", 0, wait))
			stableErr := errorOf(g.client.WaitStable(t.Context(), inbox, 0, wait))
			equal(t, []any{wait, seqsvr.Code(syncErr), seqsvr.Code(stableErr)}, []any{wait, want, want})
			equal(t, seqsvr.Argument(syncErr), "")
		})
	}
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
		raise := func(batch string) string {
			calls <- time.Since(start)
			return "0" + strings.Repeat(",0", strings.Count(batch, "],["))
		}
		is(t, syncOnce(t, g, "ada", 0, raise), nil)
		time.Sleep(time.Minute)
		var last time.Duration
		for len(calls) > 0 {
			last = <-calls
		}
		equal(t, last, 30*time.Second)
	})
}

// countingFeed returns a feed without rows or the mark, and the number of its reads.
func countingFeed(t *testing.T, g *gateway) (*seqsvr.Feed[string, int64], *int) {
	options, readCount := feedOptions[string](g, nil), new(int)
	options.RaiseMarks = nil
	options.Read = func(context.Context, string, int64, int) ([]int64, error) { *readCount++; return nil, nil }
	feed, err := seqsvr.NewFeed(g.client, options)
	is(t, err, nil)
	return feed, readCount
}

func TestARefusedCounterDoesNotEndIdlePolls(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		feed, readCount := countingFeed(t, g)
		g.on("SEQ.STABLE", rule{reply: "-REFUSED INVALID_ARGUMENT: no keys\r\n"})
		equal(t, seqsvr.Code(errorOf(feed.Sync(t.Context(), "ada", "r5", 0))), "INVALID_ARGUMENT")
		g.on("SEQ.STABLE", rule{})
		for range 3 {
			is(t, errorOf(feed.Sync(t.Context(), "ada", "r5", 0)), nil)
		}
		equal(t, *readCount, 1)
	})
}

func sharedFeed(t *testing.T, g *gateway, read func(context.Context)) *seqsvr.Feed[string, int64] {
	options := feedOptions[string](g, func(batch string) string { return "5,0" + strings.Repeat(",5,0", strings.Count(batch, "],[")/2) })
	options.Shared = true
	options.Read = func(ctx context.Context, _ string, _ int64, _ int) ([]int64, error) { read(ctx); return nil, ctx.Err() }
	feed, err := seqsvr.NewFeed(g.client, options)
	is(t, err, nil)
	return feed
}

func TestAPanicInASharedReadFailsOnlyItsCallers(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		feed := sharedFeed(t, g, func(context.Context) { panic("no pool") })
		equal(t, strings.Contains(fmt.Sprint(errorOf(feed.Sync(t.Context(), "ada", 0, 0))), "panicked: no pool"), true)
	})
}

func TestASharedReadEndsWithItsLastCaller(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		start, ended := time.Now(), make(chan time.Duration, 1)
		feed := sharedFeed(t, g, func(ctx context.Context) { <-ctx.Done(); ended <- time.Since(start) })
		is(t, errorOf(feed.Sync(within(t, time.Second), "ada", 0, 0)), context.DeadlineExceeded)
		equal(t, <-ended, time.Second)
	})
}

func TestClosingAFeedEndsASyncThatWaitsForTheOwner(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		feed, _ := countingFeed(t, g)
		g.on("SEQ.STABLE", rule{reply: loading})
		start := time.Now()
		time.AfterFunc(time.Second, feed.Close)
		err := errorOf(feed.Sync(t.Context(), "ada", 0, 0))
		is(t, err, seqsvr.ErrClosed)
		equal(t, []any{seqsvr.Code(err), time.Since(start)}, []any{"CLOSED", time.Second})
	})
}

func TestASharedReadKeepsItsIDWhenItsFirstCallerReusesTheBuffer(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		options, ids := feedOptions[[]byte](g, nil), make(chan string, 1)
		options.Shared, options.RaiseMarks, options.Concurrency = true, nil, 1
		options.Read = func(_ context.Context, id []byte, _ int64, _ int) ([]int64, error) {
			if string(id) == "blocker" {
				time.Sleep(5 * time.Second)
			} else {
				ids <- string(id)
			}
			return nil, nil
		}
		feed, err := seqsvr.NewFeed(g.client, options)
		is(t, err, nil)
		go feed.Sync(t.Context(), []byte("blocker"), 0, 0)
		time.Sleep(time.Second)
		time.AfterFunc(time.Second, func() { feed.Sync(t.Context(), []byte("ada"), 0, 0) })
		buffer := []byte("ada")
		is(t, errorOf(feed.Sync(within(t, 2*time.Second), buffer, 0, 0)), context.DeadlineExceeded)
		copy(buffer, "bob")
		equal(t, <-ids, "ada")
	})
}

func TestASharedReadKeepsNoStringThatPointsIntoTheBufferOfARequest(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		options, buffer, kept := feedOptions[string](g, nil), []byte("ada"), ""
		options.Shared, options.RaiseMarks = true, nil
		options.Read = func(_ context.Context, id string, _ int64, _ int) ([]int64, error) { kept = id; return nil, nil }
		feed, err := seqsvr.NewFeed(g.client, options)
		is(t, err, nil)
		is(t, errorOf(feed.Sync(t.Context(), unsafe.String(&buffer[0], len(buffer)), 0, 0)), nil)
		copy(buffer, "bob")
		equal(t, kept, "ada")
	})
}

func TestAReadThatRunsAloneMayReuseItsSlice(t *testing.T) {
	for _, isShared := range []bool{false, true} {
		test(t, func(t *testing.T, g *gateway) {
			options, buffer := feedOptions[int64](g, nil), make([]int64, 1)
			options.Shared, options.RaiseMarks, options.Concurrency = isShared, nil, 1
			options.Read = func(_ context.Context, id, _ int64, _ int) ([]int64, error) {
				buffer[0] = id
				time.Sleep(time.Millisecond)
				return buffer, nil
			}
			options.Seq = func(int64) int64 { time.Sleep(time.Microsecond); return 5 }
			feed, err := seqsvr.NewFeed(g.client, options)
			is(t, err, nil)
			var devices sync.WaitGroup
			for id := range int64(4) {
				devices.Go(func() {
					if page, err := feed.Sync(t.Context(), id, 0, 0); !slices.Equal(page.Rows, []int64{id}) {
						t.Errorf("device %d got %v, %v", id, page.Rows, err)
					}
				})
			}
			devices.Wait()
		})
	}
}

// manyFeed returns a feed without rows or the mark. The id "uid" has a uid, and every other id is a key.
func manyFeed(t *testing.T, g *gateway) *seqsvr.Feed[string, int64] {
	options := feedOptions[string](g, nil)
	options.RaiseMarks = nil
	options.Counter = func(id string) seqsvr.Counter {
		if id == "uid" {
			return seqsvr.UID(7)
		}
		return seqsvr.Key(id)
	}
	feed, err := seqsvr.NewFeed(g.client, options)
	is(t, err, nil)
	return feed
}

func TestSyncManyFailsAsAWholeOnlyIfSeqsvrAnswersForNoID(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		feed := manyFeed(t, g)
		g.script = func(_ string, args []string) rule {
			if args[2] == "uid" {
				return stableRow("7", "5")
			}
			return rule{reply: loading}
		}
		result, err := feed.SyncMany(t.Context(), maps.All(map[string]string{"ada": "0", "uid": "0"}))
		is(t, err, nil)
		equal(t, []string{result.Pages[0].ID, result.Errors[0].ID}, []string{"uid", "ada"})
		_, err = feed.SyncMany(t.Context(), maps.All(map[string]string{"ada": "0", "bob": "0"}))
		equal(t, seqsvr.Code(err), "UNAVAILABLE")
	})
}

func TestSyncManyRejectsARowOfACounterThatItDidNotName(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		_, err := manyFeed(t, g).SyncMany(t.Context(), maps.All(map[string]string{"ada": "0", "bob": "0"}))
		equal(t, seqsvr.Code(err), "PROTOCOL")
	})
}

func TestSyncManyEndsWithItsContext(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		feed := sharedFeed(t, g, func(ctx context.Context) { <-ctx.Done() })
		cursors := maps.All(map[string]string{"ada": "0", "bob": "0"})
		is(t, errorOf(feed.SyncMany(within(t, time.Second), cursors)), context.DeadlineExceeded)
	})
}
