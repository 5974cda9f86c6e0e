package seqsvr_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

func TestCallsEndAtTheirDeadline(t *testing.T) {
	type client = *seqsvr.Client
	calls := map[string]func(context.Context, client) error{
		"SEQ.NEXT":    func(ctx context.Context, c client) error { return errorOf(c.Next(ctx, inbox)) },
		"SEQ.ADVANCE": func(ctx context.Context, c client) error { return errorOf(c.Advance(ctx, inbox, 1)) },
		"SEQ.STABLE":  func(ctx context.Context, c client) error { return c.Follow(ctx, inbox, 7, nil) },
		"SEQ.RESERVE": func(ctx context.Context, c client) error { return errorOf(c.Write(ctx, inbox, nil)) },
	}
	for verb, call := range calls {
		for _, step := range []string{"HELLO", verb} {
			for fault, it := range map[string]rule{"frozen": frozen, "loading": {reply: loading}} {
				if step == "HELLO" && it != frozen {
					continue
				}
				t.Run(fmt.Sprintf("%s with %s %s", verb, step, fault), func(t *testing.T) {
					test(t, func(t *testing.T, g *gateway) {
						g.on(step, it)
						start := time.Now()
						err := call(within(t, 300*time.Millisecond), g.client)
						equal(t, time.Since(start), 300*time.Millisecond)
						is(t, err, context.DeadlineExceeded)
						equal(t, seqsvr.Code(err), "TIMEOUT")
					})
				})
			}
		}
	}
}

func TestNextStopsResendingWhenCancelled(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.NEXT", frozen)
		ctx, cancel := context.WithCancelCause(t.Context())
		cause, start := errors.New("the user left"), time.Now()
		time.AfterFunc(time.Second, func() { cancel(cause) })
		_, err := g.client.Next(ctx, inbox)
		equal(t, time.Since(start), time.Second)
		is(t, err, cause)
		is(t, err, context.Canceled)
		time.Sleep(time.Minute)
		equal(t, len(g.sent("SEQ.NEXT")), 1)
	})
}

func TestNextWithoutAnyTimeoutEndsAfter30Seconds(t *testing.T) {
	testWith(t, redis.Options{ReadTimeout: -1}, func(t *testing.T, g *gateway) {
		g.on("SEQ.NEXT", frozen)
		start := time.Now()
		equal(t, seqsvr.Code(errorOf(g.client.Next(t.Context(), inbox))), "TIMEOUT")
		equal(t, time.Since(start), 30*time.Second)
	})
}

func TestNextSucceedsAfterA20SecondOutage(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.NEXT", frozen)
		time.AfterFunc(20*time.Second, func() { g.on("SEQ.NEXT", rule{}) })
		is(t, errorOf(g.client.Next(t.Context(), inbox)), nil)
	})
}

func TestErrorRepliesHaveACodeAndStayRedisErrors(t *testing.T) {
	for code, prefix := range map[string]string{
		"INVALID_ARGUMENT": "REFUSED", "UNAVAILABLE": "LOADING", "RESOURCE_EXHAUSTED": "TRYAGAIN",
		"PERMISSION_DENIED": "NOPERM",
	} {
		test(t, func(t *testing.T, g *gateway) {
			g.on("SEQ.NEXT", rule{reply: "-" + prefix + " " + code + ": text\r\n"})
			_, err := g.client.Next(t.Context(), inbox)
			equal(t, redis.HasErrorPrefix(err.(redis.Error), prefix), true)
			equal(t, seqsvr.Code(fmt.Errorf("wrapped: %w", err)), code)
		})
	}
	equal(t, seqsvr.Code(nil)+seqsvr.Code(errors.New("REFUSED ABORTED: not a reply")), "")
}

func TestNextRangeIncludesBothEnds(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		equal(t, fmt.Sprint(g.client.NextRange(t.Context(), seqsvr.UID(7), 10)), "91 100 <nil>")
		equal(t, g.sent("SEQ.NEXT"), []string{"uid 7 COUNT 10"})
	})
}

func TestStableReturnsErrCursorAheadOnlyForOutOfRange(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		for _, code := range []string{"OUT_OF_RANGE", "INVALID_ARGUMENT"} {
			g.on("SEQ.STABLE", rule{reply: "*1\r\n*2\r\n+inbox\r\n-REFUSED " + code + ": text\r\n"})
			_, err := g.client.Stable(t.Context(), inbox, 7)
			equal(t, seqsvr.Code(err), code)
			equal(t, errors.Is(err, seqsvr.ErrCursorAhead), code == "OUT_OF_RANGE")
		}
	})
}

func TestWaitStableReturnsAHigherNumberOrTheCursorAfterItsWait(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		start := time.Now()
		time.AfterFunc(20*time.Second, g.hangUp)
		equal(t, fmt.Sprint(g.client.WaitStable(t.Context(), inbox, 0, time.Minute)), "1 <nil>")
		equal(t, fmt.Sprint(g.client.WaitStable(t.Context(), inbox, 1, time.Minute)), "1 <nil>")
		equal(t, time.Since(start).Round(time.Second), 80*time.Second)
		is(t, errorOf(g.client.WaitStable(within(t, time.Second), inbox, 1, time.Minute)), context.DeadlineExceeded)
	})
}
