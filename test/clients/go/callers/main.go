// The program of test/bench/callers.ts.
package main

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"seqsvr"
)

var (
	ctx        = context.Background()
	address    = os.Getenv("ADDRESS")
	inboxCount = must(strconv.Atoi(os.Getenv("COUNTERS")))
)

func main() {
	call := connect(os.Getenv("LOAD"))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var callerCount, forMs int
		must(fmt.Sscan(lines.Text(), &callerCount, &forMs))
		fmt.Println(callFor(time.Duration(forMs)*time.Millisecond, callerCount, call))
	}
}

// connect returns a function that makes one call of a load, on the inbox with that index.
func connect(load string) func(at int) {
	keys := make([]string, inboxCount)
	for at := range keys {
		keys[at] = fmt.Sprint(os.Getenv("PREFIX"), at)
	}
	if strings.HasPrefix(load, "rueidis") {
		options := rueidis.ClientOption{InitAddress: []string{address}, DisableCache: true, ForceSingleClient: true}
		if load == "rueidis-delayed" {
			options.MaxFlushDelay, options.PipelineMultiplex = 20*time.Microsecond, -1
		}
		client := must(rueidis.NewClient(options))
		return func(at int) { must(client.Do(ctx, client.B().Incr().Key(keys[at]).Build()).AsInt64()) }
	}
	rdb := redis.NewClient(&redis.Options{Addr: address})
	if load == "go-redis" {
		return func(at int) { must(rdb.Incr(ctx, keys[at]).Result()) }
	}
	client := seqsvr.New(rdb)
	write := func(at int) int64 {
		return must(client.Write(ctx, seqsvr.Key(keys[at]), func(int64) error { return nil }))
	}
	switch load {
	case "next":
		return func(at int) { must(client.Next(ctx, seqsvr.Key(keys[at]))) }
	case "write":
		return func(at int) { write(at) }
	}
	feed := must(seqsvr.NewFeed(client, seqsvr.FeedOptions[string, int64]{
		Read: func(context.Context, string, int64, int) ([]int64, error) { return nil, nil },
		Seq:  func(seq int64) int64 { return seq },
	}))
	// The previous release's library runs this too, so each resume has no suffix.
	resumes := make([]string, inboxCount)
	for at := range resumes {
		resumes[at] = fmt.Sprint(os.Getenv("RESUME_START"), write(at))
	}
	return func(at int) { must(feed.Sync(ctx, keys[at], resumes[at], 0)) }
}

// callFor returns the number of calls.
func callFor(duration time.Duration, callerCount int, call func(at int)) int64 {
	var callers sync.WaitGroup
	var callCount atomic.Int64
	var isOver atomic.Bool
	time.AfterFunc(duration, func() { isOver.Store(true) })
	for range callerCount {
		callers.Go(func() {
			for isFirst := true; isFirst || !isOver.Load(); isFirst = false {
				callCount.Add(1)
				call(rand.N(inboxCount))
			}
		})
	}
	callers.Wait()
	return callCount.Load()
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}
