// The program of batches.suite.ts.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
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

const (
	writersPerInbox = 3
	pollEvery       = 20 * time.Millisecond
)

// inbox has the rows of one counter, and the numbers that its callers got.
type inbox struct {
	lock sync.Mutex
	uid  uint64

	Stored, Written, Received, Taken []int64
}

var (
	ctx         = context.Background()
	client      = must(seqsvr.NewFailover(&redis.Options{}, os.Getenv("SEQSVR_NODES")))
	inboxes     []*inbox
	isOver      atomic.Bool
	failedCount atomic.Int64
	callCount   atomic.Int64

	feed = must(seqsvr.NewFeed(client, seqsvr.FeedOptions[int, int64]{
		Counter: func(at int) seqsvr.Counter { return seqsvr.UID(inboxes[at].uid) },
		Read:    read,
		Seq:     func(seq int64) int64 { return seq },
		InOrder: true,
	}))
)

func main() {
	for uid := range strings.SplitSeq(os.Getenv("UIDS"), ",") {
		inboxes = append(inboxes, &inbox{uid: must(strconv.ParseUint(uid, 10, 64))})
	}
	var callers sync.WaitGroup
	for at, it := range inboxes {
		callers.Go(func() { it.serve(at) })
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan() && lines.Text() != "end"; {
		fmt.Println(callCount.Load())
	}
	isOver.Store(true)
	callers.Wait()
	fmt.Println(string(must(json.Marshal(map[string]any{"FailedCount": failedCount.Load(), "Inboxes": inboxes}))))
}

func (it *inbox) serve(at int) {
	var callers sync.WaitGroup
	for range writersPerInbox {
		callers.Go(func() { it.repeat(&it.Written, it.write) })
	}
	callers.Go(func() { it.repeat(&it.Taken, func() (int64, error) { return client.Next(ctx, seqsvr.UID(it.uid+1)) }) })
	var cursor int64
	for ; !isOver.Load(); time.Sleep(pollEvery) {
		cursor = it.poll(at, cursor)
	}
	callers.Wait()
	for ; cursor < slices.Max(it.Written); time.Sleep(pollEvery) {
		cursor = it.poll(at, cursor)
	}
}

func (it *inbox) repeat(numbers *[]int64, call func() (int64, error)) {
	for !isOver.Load() {
		if seq, err := call(); hasSucceeded(err) {
			it.lock.Lock()
			*numbers = append(*numbers, seq)
			it.lock.Unlock()
		}
	}
}

func (it *inbox) write() (int64, error) {
	return client.Write(ctx, seqsvr.UID(it.uid), func(seq int64) error {
		it.lock.Lock()
		defer it.lock.Unlock()
		at, _ := slices.BinarySearch(it.Stored, seq)
		it.Stored = slices.Insert(it.Stored, at, seq)
		return nil
	})
}

// poll returns the device's next cursor.
func (it *inbox) poll(at int, cursor int64) int64 {
	page, err := feed.Sync(ctx, at, cursor, 0)
	if !hasSucceeded(err) {
		return cursor
	}
	it.Received = append(it.Received, page.Rows...)
	return must(strconv.ParseInt(page.Cursor, 10, 64))
}

func read(_ context.Context, at int, after int64, limit int) ([]int64, error) {
	it := inboxes[at]
	it.lock.Lock()
	defer it.lock.Unlock()
	first, _ := slices.BinarySearch(it.Stored, after+1)
	return slices.Clone(it.Stored[first:min(first+limit, len(it.Stored))]), nil
}

func hasSucceeded(err error) bool {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		failedCount.Add(1)
		return false
	}
	callCount.Add(1)
	return true
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}
