package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

// These tests need the cluster of go.suite.ts.

const patience = time.Minute

func TestNextRangeAdvanceAndStableWorkThroughARealGateway(t *testing.T) {
	ctx, client, key := t.Context(), newClient(t), seqsvr.Key(rand.Text())
	expect(t, "500 <nil>")(client.Advance(ctx, key, 500))
	expect(t, "501 510 <nil>")(client.NextRange(ctx, key, 10))
	expect(t, "510 <nil>")(client.WaitStable(ctx, key, 509, patience))
	expect(t, "510 <nil>")(client.Stable(ctx, key, 0))
	_, _, err := client.NextRange(ctx, key, 0)
	expect(t, "INVALID_ARGUMENT")(seqsvr.Code(err))
	_, err = client.Stable(ctx, key, 1<<40)
	expect(t, "true")(errors.Is(err, seqsvr.ErrCursorAhead))
	_, err = client.Stable(ctx, seqsvr.UID(1<<40), 0)
	expect(t, "INVALID_ARGUMENT")(seqsvr.Code(err))
}

func TestSettleIsLateOnceReadersHavePassed(t *testing.T) {
	ctx, client, key := t.Context(), newClient(t), seqsvr.Key(rand.Text())
	reservation, err := client.Reserve(ctx, key)
	expect(t, "<nil>")(err)
	seq := reservation.Seqs[0]
	expect(t, fmt.Sprint(seq, nil))(client.WaitStable(ctx, key, seq-1, patience))
	expect(t, "true")(errors.Is(reservation.Settle(ctx), seqsvr.ErrLate))
}

func TestAKeyNamesOneCounterInEveryOperation(t *testing.T) {
	ctx, client, suffix := t.Context(), newClient(t), rand.Text()
	var keys []seqsvr.Counter
	for at, prefix := range []string{"", "\ufeff", " ", "\u00e9", "e\u0301", "uid:7", "a,b.c%20\r\n", "\x00", "\ufffd"} {
		keys = append(keys, seqsvr.Key(prefix+suffix))
		to := int64(1000 - 100*at)
		expect(t, fmt.Sprint(to, nil))(client.Advance(ctx, keys[at], to))
	}
	reservation, err := client.Reserve(ctx, append(keys, seqsvr.Key(suffix))...)
	expect(t, "<nil>")(err)
	expect(t, "[1001 901 801 701 601 501 401 301 201 1001]")(reservation.Seqs)
	var readers sync.WaitGroup
	stable := make([]string, len(keys))
	for at, key := range keys {
		readers.Go(func() { stable[at] = fmt.Sprint(client.WaitStable(ctx, key, reservation.Seqs[at]-1, patience)) })
	}
	readers.Wait()
	late, isLate := errors.AsType[*seqsvr.LateError](reservation.Settle(ctx))
	for at, key := range keys {
		expect(t, fmt.Sprint(reservation.Seqs[at], nil))(stable[at])
		expect(t, "true")(isLate && slices.Contains(late.Counters, key))
	}
}

func TestFollowServesEveryReaderOfManyLongKeys(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	client, prefix := newClient(t), strings.Repeat("k", 470)
	var readers sync.WaitGroup
	for range 2500 {
		readers.Go(func() {
			// The first state of its channel makes a reader check its cursor.
			err := client.Follow(ctx, seqsvr.Key(prefix+rand.Text()), 1<<40, nil)
			if !errors.Is(err, seqsvr.ErrCursorAhead) && !t.Failed() {
				t.Error(err)
			}
		})
	}
	readers.Wait()
}

func TestNextEndsNearItsDeadlineWhileTheOwnerIsFrozen(t *testing.T) {
	owner, err := strconv.Atoi(os.Getenv("OWNER_PID"))
	expect(t, "true <nil>")(owner > 0, err)
	expect(t, "<nil>")(syscall.Kill(owner, syscall.SIGSTOP))
	defer syscall.Kill(owner, syscall.SIGCONT)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	start := time.Now()
	_, err = newClient(t).Next(ctx, seqsvr.Key("orders"))
	expect(t, "true true")(errors.Is(err, context.DeadlineExceeded), time.Since(start) < 2*time.Second)
}

func newClient(t *testing.T) *seqsvr.Client {
	options, err := redis.ParseURL(os.Getenv("SEQSVR_URL"))
	expect(t, "<nil>")(err)
	client := seqsvr.New(redis.NewClient(options))
	t.Cleanup(client.Close)
	return client
}

func expect(t *testing.T, want string) func(...any) {
	return func(values ...any) {
		t.Helper()
		if got := fmt.Sprint(values...); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
}
