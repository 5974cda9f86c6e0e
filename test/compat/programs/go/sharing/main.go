// A program written for release 0.9.0, which uses every public name that this release added.
//
// It stands for users' programs, so never adapt it to a later release.
// Arguments: the Redis port, a port that drops every connection, and the first of ten unused uids.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

const deviceCount = 50

type options = seqsvr.FeedOptions[string, int64]
type page = seqsvr.Page[int64]
type userKey struct{}

var (
	background = context.Background()
	client     = must(seqsvr.Config{}.New(redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Args[1]})))
	tableLock  sync.Mutex
	table      = map[string][]int64{}
	readCount  atomic.Int64
)

func main() {
	share("shared/" + os.Args[3])
	pollWhileIdle("idle/" + os.Args[3])
	readCutAnswers("cut/" + os.Args[3])
	nameArguments("wrong/" + os.Args[3])
	closeFeed("closed/" + os.Args[3])
	fmt.Println("passed")
}

func share(channel string) {
	feed := newFeed(options{
		Read: func(ctx context.Context, id string, after int64, limit int) ([]int64, error) {
			equal(ctx.Value(userKey{}), nil)
			time.Sleep(200 * time.Millisecond)
			return read(ctx, id, after, limit)
		},
		Shared: true,
	})
	send(channel)
	var devices sync.WaitGroup
	for user := range deviceCount {
		devices.Add(1)
		go func() {
			defer devices.Done()
			own := must(feed.Sync(context.WithValue(background, userKey{}, user), channel, "", 0))
			equal(brief(own, nil), "[1] 1 false")
			own.Rows[0] = 0
		}()
	}
	devices.Wait()
	equal(readCount.Load() < deviceCount, true)
}

func pollWhileIdle(inbox string) {
	feed := newFeed(options{Read: read})
	send(inbox)
	readCount.Store(0)
	for range 5 {
		equal(brief(feed.Sync(background, inbox, "1", 0)), "[] 1 false")
	}
	equal(readCount.Load(), 1)
}

func readCutAnswers(inbox string) {
	feed := newFeed(options{Read: func(ctx context.Context, id string, after int64, _ int) ([]int64, error) {
		return read(ctx, id, after, 1)
	}, TrustSettles: true})
	for range 3 {
		send(inbox)
	}
	equal(brief(feed.Sync(background, inbox, "", 0)), "[1 2 3] 3 false")
}

func nameArguments(inbox string) {
	feed := newFeed(options{Read: read})
	equal(seqsvr.Argument(errorOf(feed.Sync(background, inbox, "x", 0))), "cursor")
	equal(seqsvr.Argument(errorOf(feed.Sync(background, "", "0", 0))), "id")
	disorder := newFeed(options{Read: func(context.Context, string, int64, int) ([]int64, error) {
		return []int64{2, 1}, nil
	}})
	err := errorOf(disorder.Sync(background, inbox, "", 0))
	equal([]string{seqsvr.Code(err), seqsvr.Argument(err)}, []string{"INVALID_ARGUMENT", ""})
}

func closeFeed(inbox string) {
	feed, waiting := newFeed(options{Read: read, Shared: true}), make(chan error)
	send(inbox)
	go func() { waiting <- errorOf(feed.Sync(background, inbox, "1", time.Minute)) }()
	followed := feed.Follow(background, inbox, "", func(page) error { feed.Close(); return nil })
	feed.Close()
	for _, err := range []error{followed, <-waiting, errorOf(feed.Sync(background, inbox, "", 0))} {
		equal(errors.Is(err, seqsvr.ErrClosed), true)
	}
	send(inbox)
	equal(brief(newFeed(options{Read: read}).Sync(background, inbox, "1", 0)), "[2] 2 false")
}

func newFeed(given options) *seqsvr.Feed[string, int64] {
	given.Seq = func(row int64) int64 { return row }
	return must(seqsvr.NewFeed(client, given))
}

func read(_ context.Context, inbox string, after int64, limit int) (rows []int64, err error) {
	readCount.Add(1)
	tableLock.Lock()
	defer tableLock.Unlock()
	for _, seq := range table[inbox] {
		if seq > after && len(rows) < limit {
			rows = append(rows, seq)
		}
	}
	return rows, nil
}

func send(inbox string) {
	must(client.Write(background, seqsvr.Key(inbox), func(seq int64) error {
		tableLock.Lock()
		defer tableLock.Unlock()
		table[inbox] = append(table[inbox], seq)
		return nil
	}))
}

func brief(got page, err error) string {
	return fmt.Sprintf("%v %s %t", must(got, err).Rows, got.Cursor, got.More)
}

func errorOf(_ page, err error) error { return err }

func must[Value any](value Value, err error) Value {
	equal(err, nil)
	return value
}

func equal[Value any](got, want Value) {
	if !reflect.DeepEqual(got, want) {
		panic(fmt.Sprintf("got %v, want %v", got, want))
	}
}
