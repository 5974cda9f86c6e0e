package seqsvr_test

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

var wrongToken = rule{reply: "-NOAUTH UNAUTHENTICATED: text\r\n"}

// follow starts a reader, and returns a function that lists its cursors and the code with which it has ended.
func follow(t *testing.T, g *gateway, counter seqsvr.Counter) func() string {
	var lock sync.Mutex
	var events []any
	note := func(event any) error {
		lock.Lock()
		defer lock.Unlock()
		events = append(events, event)
		return nil
	}
	read := func(next seqsvr.Range) error { return note(next.UpTo) }
	go func() { note(seqsvr.Code(g.client.Follow(t.Context(), counter, 0, read))) }()
	time.Sleep(time.Millisecond)
	return func() string {
		lock.Lock()
		defer lock.Unlock()
		return fmt.Sprint(events)
	}
}

func TestFollowRejectsAnInvalidCounterWithoutAffectingOtherReaders(t *testing.T) {
	for _, counter := range []seqsvr.Counter{{}, seqsvr.Key(strings.Repeat("k", 2*commandBytesMax))} {
		test(t, func(t *testing.T, g *gateway) {
			good, bad := follow(t, g, inbox), follow(t, g, counter)
			g.hangUp()
			time.Sleep(time.Second)
			equal(t, good()+bad(), "[1][INVALID_ARGUMENT]")
		})
	}
}

func TestFollowResubscribesToMoreChannelsThanOneCommandHolds(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		var readers []func() string
		for at := range 2100 {
			readers = append(readers, follow(t, g, seqsvr.Key(fmt.Sprintf("%0512d", at))))
		}
		g.hangUp()
		time.Sleep(time.Second)
		for _, events := range readers {
			equal(t, events(), "[1]")
		}
	})
}

func TestFollowReconnectsAfterAFreezeEvenWithoutAReadTimeout(t *testing.T) {
	for _, verb := range []string{"HELLO", "SUBSCRIBE"} {
		testWith(t, redis.Options{ReadTimeout: -1}, func(t *testing.T, g *gateway) {
			g.stable = 3
			g.on(verb, frozen)
			events := follow(t, g, inbox)
			g.on(verb, rule{})
			time.Sleep(11 * time.Second)
			equal(t, events(), "[3]")
		})
	}
}

func TestFollowFailsImmediatelyWithAWrongTokenAndWorksOnceItIsAccepted(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.stable = 3
		g.on("SUBSCRIBE", wrongToken)
		equal(t, follow(t, g, inbox)(), "[UNAUTHENTICATED]")
		g.on("SUBSCRIBE", rule{})
		time.Sleep(time.Second)
		equal(t, follow(t, g, inbox)(), "[3]")
	})
}

func TestFollowRetriesARejectedTokenFor30SecondsAndThenFails(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		events := follow(t, g, inbox)
		for _, duration := range []time.Duration{20 * time.Second, 20 * time.Second, 40 * time.Second} {
			g.on("SUBSCRIBE", wrongToken)
			g.hangUp()
			time.Sleep(duration)
			g.on("SUBSCRIBE", rule{})
			time.Sleep(time.Second)
		}
		equal(t, events(), "[1 2 UNAUTHENTICATED]")
	})
}

func TestFollowReturnsClosedToEveryReaderWhenTheClientCloses(t *testing.T) {
	for _, end := range []func(*gateway){func(g *gateway) { g.rdb.Close() }, func(g *gateway) { g.client.Close() }} {
		test(t, func(t *testing.T, g *gateway) {
			one, two := follow(t, g, inbox), follow(t, g, other)
			end(g)
			time.Sleep(time.Second)
			equal(t, one()+two(), "[CLOSED][CLOSED]")
		})
	}
}

func TestFollowRetriesATransientChannelErrorAndReturnsAPermanentOne(t *testing.T) {
	for code, want := range map[string]string{"RESOURCE_EXHAUSTED": "[3]", "INVALID_ARGUMENT": "[INVALID_ARGUMENT]"} {
		test(t, func(t *testing.T, g *gateway) {
			g.stable = 3
			g.on("SUBSCRIBE", rule{reply: message("early:key:inbox", "error "+code+" text")})
			events := follow(t, g, inbox)
			g.on("SUBSCRIBE", rule{})
			time.Sleep(2 * time.Second)
			equal(t, events(), want)
		})
	}
}

func TestFollowRetriesFewChannelsAtAFullPortWarnsOnceAndResumesAllWhenThereIsRoom(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	test(t, func(t *testing.T, g *gateway) {
		g.stable = 3
		g.leaveRoom(0)
		var readers []func() string
		for at := range 500 {
			readers = append(readers, follow(t, g, seqsvr.Key(fmt.Sprint(at))))
		}
		time.Sleep(10 * time.Second)
		equal(t, len(strings.Fields(strings.Join(g.sent("SUBSCRIBE"), " "))), 500+10*16)
		g.leaveRoom(500)
		time.Sleep(time.Second)
		for _, events := range readers {
			equal(t, events(), "[3]")
		}
	})
	equal(t, strings.Count(log.String(), "for room"), 1)
	equal(t, strings.Contains(log.String(), "500 channels wait for room"), true)
}

func TestFollowGivesTheRoomOfAnEndedChannelToTheOldestThatStillWaits(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.stable = 3
		g.leaveRoom(1)
		ignore := func(seqsvr.Range) error { return nil }
		go g.client.Follow(within(t, 200*time.Millisecond), inbox, 0, ignore)
		time.Sleep(time.Millisecond)
		go g.client.Follow(within(t, 100*time.Millisecond), other, 0, ignore)
		time.Sleep(time.Millisecond)
		older, newer := follow(t, g, seqsvr.Key("older")), follow(t, g, seqsvr.Key("newer"))
		g.leaveRoom(1)
		time.Sleep(300 * time.Millisecond)
		equal(t, older()+newer(), "[3][]")
	})
}

func TestFollowLogsABurstOfChannelErrorsOnce(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	test(t, func(t *testing.T, g *gateway) {
		g.on("SUBSCRIBE", rule{reply: strings.Repeat(message("early:key:inbox", "error UNAVAILABLE text"), 100)})
		equal(t, follow(t, g, inbox)(), "[]")
	})
	equal(t, strings.Count(log.String(), "waits for its owner"), 1)
}

func TestFollowLogsAKeyWithALineBreakOnOneLine(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewJSONHandler(&log, nil)))
	test(t, func(t *testing.T, g *gateway) {
		g.stable = 3
		fail := func(seqsvr.Range) error { return fmt.Errorf("failed") }
		g.client.Follow(within(t, time.Second), seqsvr.Key("a\nb"), 0, fail)
	})
	equal(t, strings.Contains(log.String(), `a read of \"a\\nb\" failed`), true)
}

func TestFollowReportsARefusedCursorCheck(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.STABLE", wrongToken)
		equal(t, seqsvr.Code(g.client.Follow(within(t, time.Minute), inbox, 7, nil)), "UNAUTHENTICATED")
	})
}

func TestFollowRetriesAFailedReadAndPropagatesAPanicOnlyToItsCaller(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.stable = 3
		events, hasFailed := follow(t, g, inbox), false
		defer func() {
			equal[any](t, recover(), seqsvr.Range{UpTo: 3, ShowUpTo: 3})
			g.hangUp()
			time.Sleep(time.Second)
			equal(t, events(), "[3 4]")
		}()
		g.client.Follow(within(t, time.Minute), inbox, 0, func(next seqsvr.Range) error {
			if hasFailed {
				panic(next)
			}
			hasFailed = true
			return errors.New("the database is down")
		})
	})
}

func TestDevicesFollowOneCounterWithTheirOwnCursorsAndLeaveSeparately(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.stable = 5
		phone := follow(t, g, inbox)
		for _, cursor := range []int64{3, 0} {
			var ranges []seqsvr.Range
			g.client.Follow(within(t, time.Second), inbox, cursor, func(next seqsvr.Range) error {
				ranges = append(ranges, next)
				return nil
			})
			equal(t, ranges, []seqsvr.Range{{After: cursor, UpTo: 5, ShowUpTo: 5}})
		}
		g.on("PING", rule{reply: message("early:key:inbox", "6 6")})
		time.Sleep(2 * time.Second)
		equal(t, phone(), "[5 6]")
		equal(t, g.sent("UNSUBSCRIBE"), nil)
	})
}

func TestFollowRejectsANegativeCursor(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		err := g.client.Follow(within(t, time.Second), inbox, -1, func(seqsvr.Range) error { return nil })
		equal(t, seqsvr.Code(err), "INVALID_ARGUMENT")
	})
}
