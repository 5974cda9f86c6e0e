package seqsvr_test

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

var group = []seqsvr.Counter{inbox, other}

func taking(duration time.Duration) func(int64) error {
	return func(int64) error { time.Sleep(duration); return nil }
}

func TestWriteManyCancelsAFailedReserveAndReturnsItsError(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.RESERVE", rule{reply: "-REFUSED OUT_OF_RANGE: text\r\n"})
		g.on("SEQ.CANCEL", rule{reply: "-REFUSED INVALID_ARGUMENT: text\r\n"})
		_, err := g.client.WriteMany(t.Context(), group, nil)
		equal(t, g.sent("SEQ.CANCEL"), g.sent("SEQ.RESERVE"))
		equal(t, seqsvr.Code(err), "OUT_OF_RANGE")
	})
}

func TestWriteManyCancelsItsReserveEvery5SecondsWhileAnOwnerIsUnavailable(t *testing.T) {
	testWith(t, redis.Options{ReadTimeout: 5 * time.Second}, func(t *testing.T, g *gateway) {
		g.on("SEQ.RESERVE", rule{4500 * time.Millisecond, loading})
		_, err := g.client.WriteMany(t.Context(), group, nil)
		equal(t, redis.HasErrorPrefix(err, "LOADING"), true)
		cancels := g.sent("SEQ.CANCEL")
		equal(t, len(cancels), 6)
		equal(t, cancels[0] == cancels[1], false)
	})
}

func TestWriteCancelsByIDIfNumbersArriveAfterItsDeadline(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.RESERVE", rule{delay: 2 * time.Second})
		equal(t, seqsvr.Code(errorOf(g.client.Write(within(t, time.Second), inbox, nil))), "TIMEOUT")
		equal(t, g.sent("SEQ.CANCEL"), g.sent("SEQ.RESERVE"))
	})
}

func TestWriteSavesNothingUnderAnExpiredOrMalformedReservation(t *testing.T) {
	for reply, code := range map[string]string{
		array("id.0:inbox", "1"): "TIMEOUT", array("id.9:inbox", "x"): "PROTOCOL", array(): "PROTOCOL",
	} {
		test(t, func(t *testing.T, g *gateway) {
			g.on("SEQ.RESERVE", rule{reply: reply})
			equal(t, seqsvr.Code(errorOf(g.client.Write(t.Context(), inbox, nil))), code)
		})
	}
}

func TestWriteKeepsItsDeadlineAndSettlesInTheBackground(t *testing.T) {
	for took, want := range map[time.Duration]error{time.Second: nil, writeTimeout: seqsvr.ErrLate} {
		test(t, func(t *testing.T, g *gateway) {
			g.on("SEQ.SETTLE", frozen)
			start := time.Now()
			is(t, errorOf(g.client.Write(within(t, took), inbox, taking(took))), want)
			equal(t, time.Since(start), took+100*time.Millisecond)
			g.on("SEQ.SETTLE", rule{})
			time.Sleep(time.Minute)
			equal(t, len(g.sent("SEQ.SETTLE")), 2)
		})
	}
}

func TestWriteCancelsOnlyAfterARollback(t *testing.T) {
	for failure, cancelCount := range map[error]int{seqsvr.ErrRolledBack: 1, errors.New("COMMIT failed"): 0} {
		test(t, func(t *testing.T, g *gateway) {
			equal(t, errorOf(g.client.Write(t.Context(), inbox, func(int64) error { return failure })), failure)
			equal(t, []int{len(g.sent("SEQ.CANCEL")), len(g.sent("SEQ.SETTLE"))}, []int{cancelCount, 0})
		})
	}
}

func TestAWriteSavesOnceAndReturnsItsNumbersWithTheLateRecords(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.SETTLE", rule{reply: array("other")})
		saveCount := 0
		seqs, err := g.client.WriteMany(t.Context(), group, func([]int64) error { saveCount++; return nil })
		equal[error](t, err, &seqsvr.LateCommitError{Counters: group[1:], Seqs: []int64{2}})
		equal(t, []any{seqs, saveCount}, []any{[]int64{1, 2}, 1})
		seq, err := g.client.Write(t.Context(), other, taking(0))
		equal(t, []any{seq, err}, []any{int64(3), &seqsvr.LateCommitError{Counters: group[1:], Seqs: []int64{3}}})
	})
}

func TestAWriteDoesNotClaimTheLateCommitOfANestedOne(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		nested := func(int64) error { return errorOf(g.client.Write(t.Context(), other, taking(writeTimeout))) }
		err := errorOf(g.client.Write(t.Context(), inbox, nested))
		equal(t, []any{seqsvr.Code(err), errors.Is(err, seqsvr.ErrLate)}, []any{"ABORTED", false})
	})
}

func TestWritesAndFeedsRejectAUUIDWithCapitalsUnlessItIsAllowed(t *testing.T) {
	const uuid = "123e4567-e89b-12d3-a456-426614174000"
	for key, want := range map[string]string{
		"Inbox/" + uuid + "/A":                "",
		strings.ToUpper(uuid[1:]):             "",
		strings.ToUpper(uuid):                 "INVALID_ARGUMENT",
		"é/" + uuid[:35] + "F0":               "INVALID_ARGUMENT",
		uuid + "-E89B-12d3-a456-426614174000": "INVALID_ARGUMENT",
	} {
		test(t, func(t *testing.T, g *gateway) {
			ctx, counter := t.Context(), seqsvr.Key(key)
			equal(t, seqsvr.Code(errorOf(g.client.Write(ctx, counter, taking(0)))), want)
			equal(t, seqsvr.Code(errorOf(g.client.Reserve(ctx, inbox, counter))), want)
			err := errorOf(openFeed(t, g, fixedRows()).Sync(ctx, key, 0, 0))
			equal(t, []any{seqsvr.Code(err), seqsvr.Argument(err) == "id"}, []any{want, want != ""})
			is(t, errorOf(g.client.Next(ctx, counter)), nil)
			g.client, _ = seqsvr.Config{AllowCapitalUUIDs: true}.New(g.rdb)
			is(t, errorOf(g.client.Write(ctx, counter, taking(0))), nil)
			is(t, errorOf(openFeed(t, g, fixedRows()).Sync(ctx, key, 0, 0)), nil)
		})
	}
}

func TestARepeatableWriteRenumbersOnlyLateCountersAndGivesUpAfterFiveRounds(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.SETTLE", rule{reply: array("other")})
		saved := ""
		_, err := g.client.WriteManyRepeatable(t.Context(), group, func(seqs []int64) error {
			saved += fmt.Sprint(seqs)
			return nil
		})
		is(t, err, seqsvr.ErrLate)
		equal(t, saved, "[1 2][1 3][1 4][1 5][1 6]")
	})
}

func TestWriteLogsALateRecordAtMostOnceAMinute(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.SETTLE", rule{reply: array("other")})
		for _, step := range []struct{ pause, lineCount int }{{0, 1}, {59, 1}, {2, 2}} {
			time.Sleep(time.Duration(step.pause) * time.Second)
			_, err := g.client.WriteManyRepeatable(t.Context(), group, func([]int64) error { return nil })
			is(t, err, seqsvr.ErrLate)
			equal(t, strings.Count(log.String(), `key \"other\" was late, so it is stored again`), step.lineCount)
		}
	})
}

func TestReservationSendsOnlyItsFirstSettleOrCancel(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		ctx := t.Context()
		settled, _ := g.client.Reserve(ctx, inbox)
		is(t, errors.Join(settled.Settle(ctx), settled.Cancel(ctx), settled.Settle(ctx)), nil)
		cancelled, _ := g.client.Reserve(ctx, inbox)
		is(t, cancelled.Cancel(ctx), nil)
		is(t, cancelled.Settle(ctx), seqsvr.ErrLate)
		equal(t, []int{len(g.sent("SEQ.CANCEL")), len(g.sent("SEQ.SETTLE"))}, []int{1, 1})
	})
}

func TestSettleAfterTheDeadlineNamesTheLateCounters(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		reservation, _ := g.client.Reserve(t.Context(), group...)
		equal(t, time.Until(reservation.Deadline()), writeTimeout)
		time.Sleep(writeTimeout)
		equal[error](t, reservation.Settle(t.Context()), &seqsvr.LateError{Counters: group})
	})
}

func TestWriteReservesAgainUnderANewIDIfItsReservationArrivesExpired(t *testing.T) {
	for _, ticket := range []string{"id.0:expired", "id.500:expired"} {
		test(t, func(t *testing.T, g *gateway) {
			g.on("SEQ.RESERVE", rule{time.Second, array(ticket, "77")})
			time.AfterFunc(time.Millisecond, func() { g.on("SEQ.RESERVE", rule{}) })
			is(t, errorOf(g.client.Write(t.Context(), inbox, func(seq int64) error { equal(t, seq, 1); return nil })), nil)
			reserves := g.sent("SEQ.RESERVE")
			equal(t, reserves[0] == reserves[1], false)
			equal(t, g.ended(), "expired- inbox+")
		})
	}
}
