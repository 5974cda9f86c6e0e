// Answers the requests of feed-cost.suite.ts with the library in clients/go.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	"seqsvr"
)

const callerCount = 64

type message struct {
	Seq  int64
	Sent float64
}

var (
	ctx        = context.Background()
	pool       = must(pgxpool.New(ctx, "pool_max_conns=10"))
	client     = seqsvr.New(redis.NewClient(must(redis.ParseURL(os.Getenv("SEQSVR_URL")))))
	statements atomic.Int64
	cursors    []int64
	resumes    []string

	feed = must(seqsvr.NewFeed(client, seqsvr.FeedOptions[string, message]{
		Shared:     true,
		Read:       read,
		Seq:        func(m message) int64 { return m.Seq },
		RaiseMarks: raiseMarks,
	}))

	lock     sync.Mutex
	delaysMs []float64
)

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		number := func(at int) int { return must(strconv.Atoi(words[at])) }
		switch words[0] {
		case "follow":
			for at := range number(2) {
				go follow(fmt.Sprint(words[1], at%number(3)))
			}
			fmt.Println(0)
		case "collect":
			collect(number(1))
		case "poll":
			poll(words[1], words[2], number(3), time.Duration(number(4))*time.Millisecond)
		case "rush":
			rush(words[1], number(2))
		case "memory":
			var memory runtime.MemStats
			for range 3 { // Each collection halves the stacks that are too large.
				runtime.GC()
			}
			runtime.ReadMemStats(&memory)
			fmt.Println(memory.HeapAlloc + memory.StackInuse)
		}
	}
}

func read(ctx context.Context, inbox string, after int64, limit int) ([]message, error) {
	statements.Add(1)
	const query = "SELECT seq, sent FROM messages WHERE inbox = $1 AND seq > $2 ORDER BY seq LIMIT $3"
	rows, err := pool.Query(ctx, query, inbox, after, limit)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[message])
}

func raiseMarks(ctx context.Context, batch string) (marks string, err error) {
	statements.Add(1)
	err = pool.QueryRow(ctx, "CALL seqsvr_mark.try_raise_inboxes($1)", batch).Scan(&marks)
	return marks, err
}

func follow(inbox string) {
	var last int64
	panic(feed.Follow(ctx, inbox, 0, func(page seqsvr.Page[message]) error {
		lock.Lock()
		defer lock.Unlock()
		for _, row := range page.Rows {
			if row.Seq > last {
				last, delaysMs = row.Seq, append(delaysMs, float64(time.Now().UnixMicro())/1000-row.Sent)
			}
		}
		return nil
	}))
}

func collect(count int) {
	lock.Lock()
	defer lock.Unlock()
	for len(delaysMs) < count {
		lock.Unlock()
		time.Sleep(10 * time.Millisecond)
		lock.Lock()
	}
	slices.Sort(delaysMs)
	fmt.Println(statements.Swap(0), delaysMs[count/2], delaysMs[count*99/100])
	delaysMs = nil
}

func poll(way, prefix string, inboxCount int, duration time.Duration) {
	if cursors == nil {
		cursors, resumes = make([]int64, inboxCount), make([]string, inboxCount)
		callWhile(func(n int) bool { return n < inboxCount }, func(n int) {
			page := must(feed.Sync(ctx, fmt.Sprint(prefix, n), 0, 0))
			cursors[n], resumes[n] = must(strconv.ParseInt(page.Cursor, 10, 64)), page.Resume
		})
	}
	statements.Store(0)
	start := time.Now()
	count := callWhile(func(int) bool { return time.Since(start) < duration }, func(n int) {
		if inbox := fmt.Sprint(prefix, n%inboxCount); way == "feed" {
			must(feed.Sync(ctx, inbox, resumes[n%inboxCount], 0))
		} else {
			must(read(ctx, inbox, cursors[n%inboxCount], 500))
		}
	})
	fmt.Println(count, statements.Load(), time.Since(start).Milliseconds())
}

func rush(prefix string, syncCount int) {
	var queued, running sync.WaitGroup
	ends, begin := make([]time.Time, syncCount), make(chan struct{})
	queued.Add(syncCount)
	for n := range syncCount {
		running.Go(func() {
			<-begin
			queued.Done()
			must(feed.Sync(ctx, fmt.Sprint(prefix, n%len(resumes)), resumes[n%len(resumes)], 0))
			ends[n] = time.Now()
		})
	}
	close(begin)
	queued.Wait()
	start := time.Now()
	must(client.Write(ctx, seqsvr.Key("other"), func(int64) error { return nil }))
	send := time.Since(start)
	running.Wait()
	slices.SortFunc(ends, time.Time.Compare)
	fmt.Println(send.Milliseconds(), ends[syncCount/2].Sub(start).Milliseconds())
}

// callWhile returns the number of calls.
func callWhile(isDue func(int) bool, call func(int)) int64 {
	var callers sync.WaitGroup
	var next atomic.Int64
	for range callerCount {
		callers.Go(func() {
			for n := int(next.Add(1) - 1); isDue(n); n = int(next.Add(1) - 1) {
				call(n)
			}
		})
	}
	callers.Wait()
	return next.Load() - callerCount
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}
