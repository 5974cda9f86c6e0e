// The program of test/bench/features/features.ts.
package main

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

var (
	client       = seqsvr.New(redis.NewClient(&redis.Options{Addr: os.Getenv("ADDRESS")}))
	counterCount = must(strconv.Atoi(os.Getenv("COUNTERS")))
)

type load struct {
	feature           string
	size, callerCount int
}

// call makes one call, on the key with the index at.
type call func(at, caller int)

func main() {
	var current load
	var makeCall call
	stop := func() {}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var next load
		var forMs int
		must(fmt.Sscan(lines.Text(), &next.feature, &next.size, &next.callerCount, &forMs))
		if next != current {
			stop()
			ctx, cancel := context.WithCancel(context.Background())
			current, makeCall, stop = next, next.prepare(ctx), cancel
		}
		fmt.Println(callFor(time.Duration(forMs)*time.Millisecond, next.callerCount, makeCall))
	}
}

func (l load) prepare(ctx context.Context) call {
	keys, counters := make([]string, counterCount), make([]seqsvr.Counter, counterCount)
	// The table. Each key has the rows of its last write.
	lasts, cursors := map[string]*atomic.Int64{}, make([]string, counterCount)
	for at := range keys {
		keys[at] = fmt.Sprintf("%s/%s/%d/%d/%d", os.Getenv("PREFIX"), l.feature, l.size, l.callerCount, at)
		counters[at], lasts[keys[at]] = seqsvr.Key(keys[at]), &atomic.Int64{}
	}
	rowCount := 1
	if l.feature == "sync" {
		rowCount = l.size
	}
	feed := must(seqsvr.NewFeed(client, seqsvr.FeedOptions[string, int64]{
		Read: func(_ context.Context, id string, after int64, _ int) ([]int64, error) {
			if seq := lasts[id].Load(); seq > after {
				return slices.Repeat([]int64{seq}, rowCount), nil
			}
			return nil, nil
		},
		Seq:    func(seq int64) int64 { return seq },
		Shared: l.feature == "follow",
	}))
	if strings.HasPrefix(l.feature, "sync") {
		for at, seq := range must(client.WriteMany(ctx, counters, nothing)) {
			lasts[keys[at]].Store(seq)
			cursors[at] = must(seqsvr.ResumeAt(seq))
		}
	}
	firstOf := func(at int) int { return at % (counterCount - l.size + 1) }
	switch l.feature {
	case "next":
		return func(at, _ int) { must(client.Next(ctx, counters[at])) }
	case "nextRange":
		return func(at, _ int) {
			_, last, err := client.NextRange(ctx, counters[at], l.size)
			must(last, err)
		}
	case "write":
		return func(at, _ int) { must(client.Write(ctx, counters[at], nothing)) }
	case "writeMany":
		return func(at, _ int) { must(client.WriteMany(ctx, counters[firstOf(at):][:l.size], nothing)) }
	case "transaction":
		begin := func(_ context.Context, run func(int) error) error { return run(0) }
		return func(at, _ int) {
			must(0, seqsvr.Transaction(ctx, begin, func(ctx context.Context, _ int) error {
				for _, counter := range counters[firstOf(at):][:l.size] {
					must(client.Write(ctx, counter, nothing))
				}
				return nil
			}))
		}
	case "sync":
		return func(at, _ int) {
			cursor := cursors[at]
			if l.size > 0 {
				cursor = "0"
			}
			require(len(must(feed.Sync(ctx, keys[at], cursor, 0)).Rows) == l.size)
		}
	case "syncMany":
		return func(at, _ int) {
			pairs := func(yield func(id, cursor string) bool) {
				for place := firstOf(at); place < firstOf(at)+l.size && yield(keys[place], cursors[place]); {
					place++
				}
			}
			require(len(must(feed.SyncMany(ctx, pairs)).Errors) == 0)
		}
	}
	// Each caller has a channel with its own devices.
	pending := make([]sync.WaitGroup, l.callerCount)
	for device := range l.callerCount * l.size {
		go follow(ctx, feed, keys[device/l.size], pending[device/l.size].Done)
	}
	return func(_, caller int) {
		pending[caller].Add(l.size)
		must(client.Write(ctx, counters[caller], func(seq int64) error {
			lasts[keys[caller]].Store(seq)
			return nil
		}))
		pending[caller].Wait()
	}
}

func follow(ctx context.Context, feed *seqsvr.Feed[string, int64], id string, onRow func()) {
	var last int64
	err := feed.Follow(ctx, id, "0", func(page seqsvr.Page[int64]) error {
		if len(page.Rows) > 0 && page.Rows[0] > last {
			last = page.Rows[0]
			onRow()
		}
		return nil
	})
	if ctx.Err() == nil {
		panic(err)
	}
}

// callFor returns the number of calls.
func callFor(duration time.Duration, callerCount int, makeCall call) int64 {
	var callers sync.WaitGroup
	var callCount atomic.Int64
	end := time.Now().Add(duration)
	for caller := range callerCount {
		callers.Go(func() {
			for isFirst := true; isFirst || time.Now().Before(end); isFirst = false {
				callCount.Add(1)
				makeCall(rand.N(counterCount), caller)
			}
		})
	}
	callers.Wait()
	return callCount.Load()
}

func nothing[Seqs any](Seqs) error { return nil }

func require(isRight bool) {
	if !isRight {
		panic("a feed gave a wrong answer")
	}
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}
