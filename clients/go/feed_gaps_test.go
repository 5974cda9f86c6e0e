package seqsvr_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"seqsvr"
)

var errEnough = errors.New("the device has left")

// tableOptions describes a table whose rows are their numbers. The id is the key.
func tableOptions(table func() []int64) seqsvr.FeedOptions[string, int64] {
	return seqsvr.FeedOptions[string, int64]{
		Read: func(_ context.Context, _ string, after int64, limit int) (rows []int64, err error) {
			for _, seq := range table() {
				if seq > after && len(rows) < limit {
					rows = append(rows, seq)
				}
			}
			return rows, nil
		},
		Seq: func(seq int64) int64 { return seq },
	}
}

func fixedRows(rows ...int64) seqsvr.FeedOptions[string, int64] {
	return tableOptions(func() []int64 { return rows })
}

func openFeed(t *testing.T, g *gateway, options seqsvr.FeedOptions[string, int64]) *seqsvr.Feed[string, int64] {
	feed, err := seqsvr.NewFeed(g.client, options)
	is(t, err, nil)
	return feed
}

func brief(page seqsvr.Page[int64], err error) string {
	if err != nil {
		return seqsvr.Code(err)
	}
	position, _, _ := strings.Cut(page.Resume, "~")
	return fmt.Sprintf("%v %s %s %t", page.Rows, page.Cursor, position, page.More)
}

func TestACursorStopsAtARecentNumberWithoutARowUnlessTheFeedTrustsSettles(t *testing.T) {
	for trusts, want := range map[bool]string{false: "[1 3 5 6] 3 r3.1-2 false", true: "[1 3 5 6] 6 r6 false"} {
		test(t, func(t *testing.T, g *gateway) {
			g.on("SEQ.STABLE", stableRow("inbox", "6", array("3", "6", "12000")))
			options := fixedRows(1, 3, 5, 6)
			options.TrustSettles = trusts
			equal(t, brief(openFeed(t, g, options).Sync(t.Context(), "inbox", "", 0)), want)
		})
	}
}

func TestAResumeSparesEarlyRowsUntilTheCursorPassesThemAlthoughEachAnswerNamesTheGap(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.STABLE", stableRow("inbox", "3", array("1", "3", "12000")))
		feed := openFeed(t, g, fixedRows(2, 3))
		equal(t, brief(feed.Sync(t.Context(), "inbox", "r0.1-1", 0)), "[3] 0 r0.1-2 false")
		time.Sleep(12*time.Second - time.Millisecond)
		equal(t, brief(feed.Sync(t.Context(), "inbox", "r0.1-2", 0)), "[] 0 r0.1-2 false")
		time.Sleep(time.Millisecond)
		equal(t, brief(feed.Sync(t.Context(), "inbox", "r0.1-2", 0)), "[2 3] 3 r3 false")
	})
}

func TestAReadThatBeganWhileANumberWasRecentDoesNotPassIt(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.STABLE", stableRow("inbox", "2", array("1", "2", "1000")))
		feed := openFeed(t, g, tableOptions(func() []int64 { time.Sleep(2 * time.Second); return []int64{2} }))
		equal(t, brief(feed.Sync(t.Context(), "inbox", 0, 0)), "[2] 0 r0.1-1 false")
	})
}

func TestAFollowReadsAtAGapWithGrowingPausesAndPassesItWhenItIsOld(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SUBSCRIBE", rule{reply: message("early+recent:key:inbox", "2 2 1 2 12000")})
		start, readsMs, pages := time.Now(), []int64{}, []string{}
		feed := openFeed(t, g, tableOptions(func() []int64 {
			readsMs = append(readsMs, time.Since(start).Milliseconds())
			return []int64{2}
		}))
		is(t, feed.Follow(within(t, time.Minute), "inbox", 0, func(page seqsvr.Page[int64]) error {
			if pages = append(pages, brief(page, nil)); page.Cursor == "2" {
				return errEnough
			}
			return nil
		}), errEnough)
		equal(t, pages, []string{"[2] 0 r0.1-1 false", "[2] 2 r2 false"})
		equal(t, readsMs, []int64{0, 100, 900, 4900, 8900, 12000})
	})
}

func TestASyncWithMoreTakesASecondOnlyWithoutProgress(t *testing.T) {
	for cursor, want := range map[string]time.Duration{"0": time.Second, "r0": 0} {
		test(t, func(t *testing.T, g *gateway) {
			g.on("SEQ.STABLE", stableRow("inbox", "4", array("1", "4", "12000")))
			options, start := fixedRows(2, 3, 4), time.Now()
			options.PageSize = 2
			equal(t, brief(openFeed(t, g, options).Sync(t.Context(), "inbox", cursor, 0)), "[2 3] 0 r0.1-2 true")
			equal(t, time.Since(start), want)
		})
	}
}

func TestSyncManyIsPartialWithoutMoreBehindAGap(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.STABLE", stableRow("inbox", "4", array("1", "4", "12000")))
		options := fixedRows(2, 3, 4)
		options.PageSize = 2
		result, err := openFeed(t, g, options).SyncMany(t.Context(), maps.All(map[string]string{"inbox": "r0"}))
		equal(t, brief(result.Pages[0].Page, err), "[2 3] 0 r0.1-2 false")
		equal(t, []bool{result.More, result.Partial}, []bool{false, true})
	})
}

func TestARowAboveTheLastAnswerFailsOnlyIfTheOwnerDeniesItsNumber(t *testing.T) {
	denial := rule{reply: "*1\r\n*2\r\n$5\r\ninbox\r\n-REFUSED OUT_OF_RANGE: text\r\n"}
	for second, want := range map[rule]string{denial: "UNAVAILABLE", {}: "[1 9] 1 r1.7-1 false"} {
		test(t, func(t *testing.T, g *gateway) {
			g.on("SEQ.STABLE", stableRow("inbox", "1"))
			feed := openFeed(t, g, tableOptions(func() []int64 { g.on("SEQ.STABLE", second); return []int64{1, 9} }))
			page, err := feed.Sync(t.Context(), "inbox", 0, 0)
			equal(t, []string{brief(page, err), seqsvr.Argument(err)}, []string{want, ""})
			equal(t, strings.Contains(fmt.Sprint(err), "advance"), second == denial)
			equal(t, g.sent("SEQ.STABLE EARLY WITHRECENT key inbox"), []string{"0 0", "9 0"})
		})
	}
}

func TestAFeedRejectsAReadThatIgnoresAfter(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.STABLE", stableRow("inbox", "5"))
		options := fixedRows()
		options.Read = func(context.Context, string, int64, int) ([]int64, error) { return []int64{1, 2}, nil }
		equal(t, brief(openFeed(t, g, options).Sync(t.Context(), "inbox", 0, 0)), "INVALID_ARGUMENT")
	})
}

func TestAFeedRejectsMalformedRecentNumbers(t *testing.T) {
	withoutRanges := rule{reply: "*1\r\n" + array("inbox", "5", "5", "1")}
	short, negative := stableRow("inbox", "5", array("1", "5")), stableRow("inbox", "5", array("1", "5", "-1"))
	withError := rule{reply: strings.Replace(stableRow("inbox", "5").reply, "*0\r\n", "-ERR text\r\n", 1)}
	for _, reply := range []rule{withoutRanges, withError, short, negative} {
		test(t, func(t *testing.T, g *gateway) {
			g.on("SEQ.STABLE", reply)
			equal(t, brief(openFeed(t, g, fixedRows()).Sync(t.Context(), "inbox", 0, 0)), "PROTOCOL")
		})
	}
}

func TestAResumeListsAtMost200Ranges(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.STABLE", stableRow("inbox", "600", array("1", "600", "12000")))
		var rows []int64
		for at := range int64(300) {
			rows = append(rows, 2*at+2)
		}
		page, err := openFeed(t, g, fixedRows(rows...)).Sync(t.Context(), "inbox", 0, 0)
		is(t, err, nil)
		equal(t, page.Resume, "r0"+strings.Repeat(".1-1", 200)+"~7e11f339")
	})
}

func TestAResumeTakesMemoryByItsLength(t *testing.T) {
	allocations := func(resume string) float64 {
		return testing.AllocsPerRun(100, func() { _, _ = seqsvr.PositionOf(resume) })
	}
	equal(t, allocations("r0.0-10000") < allocations("r0.0-1")+5, true)
}

func TestARowBetweenTwoRangesOfAResumeJoinsThem(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.STABLE", stableRow("inbox", "5", array("2", "5", "12000")))
		feed := openFeed(t, g, fixedRows(1, 3, 4, 5))
		equal(t, brief(feed.Sync(t.Context(), "inbox", "r0.0-1.1-1.1-1", 0)), "[1 4] 1 r1.1-3 false")
	})
}

func TestPositionOfAcceptsCursorsAndUnchangedResumes(t *testing.T) {
	const highest = "9223372036854775807"
	longest := "r7" + strings.Repeat(".1-50", 200)
	for given, want := range map[any]int64{"": 0, 7: 7, "7": 7, "r7": 7, longest: 7, "r" + highest: 1<<63 - 1} {
		got, err := seqsvr.PositionOf(given)
		equal(t, []any{got, err}, []any{want, nil})
	}
	for _, given := range []any{
		7.0, "-1", "0" + highest, "r", "r7.", "r7.1", "r7.1-0", "r7\n", "r7.0-10001", "r7" + strings.Repeat(".1-1", 201),
		"r9223372036854775808", "r" + highest + ".0-1", "r0." + highest + "-1", "r0.9999999999999999999-1",
	} {
		err := errorOf(seqsvr.PositionOf(given))
		equal(t, []any{given, seqsvr.Code(err), seqsvr.Argument(err)}, []any{given, "INVALID_ARGUMENT", "cursor"})
	}
}
