// A program written for release 0.8.0, which uses every public name that this release added.
//
// It stands for users' programs, so never adapt it to a later release.
// Arguments: the Redis port, a port that drops every connection, and the first of ten unused uids.
package main

import (
	"context"
	"encoding/json"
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

type message struct {
	Seq     int64
	Readers []int
}

type options = seqsvr.FeedOptions[string, *message]
type page = seqsvr.Page[*message]
type userKey struct{}

var (
	background = context.Background()
	client     = must(seqsvr.Config{}.New(redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Args[1]})))
	errLeft    = errors.New("the device has left")
	errOutage  = errors.New("no database")
	tableLock  sync.Mutex
	table      = map[string][]int64{}
)

func main() {
	pageAndWait("paged/" + os.Args[3])
	follow("followed/" + os.Args[3])
	readEarlyRows("early/" + os.Args[3])
	raiseMarks("marked/" + os.Args[3])
	readForEachUser("channel/" + os.Args[3])
	fail("failing/" + os.Args[3])
	fmt.Println("passed")
}

func pageAndWait(inbox string) {
	feed := newFeed(options{Read: read, PageSize: 2, Concurrency: 4, TrustSettles: true, Timeout: 20 * time.Second})
	empty := must(feed.Sync(background, inbox, "", 0))
	equal(string(must(json.Marshal(empty))), `{"rows":[],"cursor":"0","resume":"r0","more":false}`)
	for range 3 {
		send(inbox)
	}
	for _, cursor := range []any{"", "0", 0, int64(0), uint64(0)} {
		equal(brief(feed.Sync(background, inbox, cursor, 0)), "[1 2] 2 true")
	}
	equal(brief(feed.Sync(background, inbox, "2", time.Minute)), "[3] 3 false")
	for _, wait := range []time.Duration{0, 0, 50 * time.Millisecond} {
		idle := must(feed.Sync(background, inbox, "3", wait))
		equal(string(must(json.Marshal(idle))), `{"rows":[],"cursor":"3","resume":"r3","more":false}`)
	}
	inOrder, waiting := newFeed(options{Read: read, InOrder: true}), make(chan string)
	go func() { waiting <- brief(inOrder.Sync(background, inbox, "3", time.Minute)) }()
	send(inbox)
	equal(<-waiting, "[4] 4 false")
	must(client.Write(background, seqsvr.Key(inbox), storeNothing))
	equal(brief(feed.Sync(background, inbox, 4, 0)), "[] 5 false")
}

func follow(inbox string) {
	var hasFailed atomic.Bool
	feed := newFeed(options{
		Read: func(ctx context.Context, id string, after int64, limit int) ([]*message, error) {
			if !hasFailed.Load() {
				return nil, errOutage
			}
			return read(ctx, id, after, limit)
		},
		OnError: func(id string, err error) {
			equal(id == inbox && errors.Is(err, errOutage), true)
			hasFailed.Store(true)
		},
		InOrder: true,
	})
	send(inbox)
	var pages []string
	equal(feed.Follow(background, inbox, "", func(next page) error {
		if pages = append(pages, brief(next, nil)); len(pages) == 2 {
			return errLeft
		}
		send(inbox)
		return nil
	}), errLeft)
	equal(pages, []string{"[1] 1 false", "[2] 2 false"})

	ctx, cancel := context.WithCancel(background)
	defer cancel()
	equal(feed.Follow(ctx, inbox, 0, func(page) error { cancel(); return nil }), context.Canceled)
}

func readEarlyRows(inbox string) {
	feed := newFeed(options{Read: read})
	slow := must(client.Reserve(background, seqsvr.Key(inbox)))
	send(inbox)
	equal(brief(feed.Sync(background, inbox, 0, 0)), "[2] 0 false")
	equal(brief(newFeed(options{Read: read, InOrder: true}).Sync(background, inbox, 0, 0)), "[] 0 false")
	equal(slow.Cancel(background), nil)
	equal(brief(feed.Sync(background, inbox, 0, time.Minute)), "[2] 2 false")
}

func raiseMarks(inbox string) {
	send(inbox)
	equal(stepsOf(inbox, "ada"), []string{`[["ada","1"]]`, "read ada"})
	equal(stepsOf(inbox, 7), []string{`[["7","1"]]`, "read 7"})
	equal(stepsOf(inbox, []byte{255}), []string{`[[{"hex":"ff"},"1"]]`, "read [255]"})
	send(inbox)
	behind := newFeed(options{Read: read, RaiseMarks: func(context.Context, string) (string, error) { return "1", nil }})
	equal(brief(behind.Sync(background, inbox, 0, 0)), "[1 2] 1 false")
}

func stepsOf[ID seqsvr.FeedID](inbox string, id ID) (steps []string) {
	feed := must(seqsvr.NewFeed(client, seqsvr.FeedOptions[ID, *message]{
		Read: func(ctx context.Context, id ID, after int64, limit int) ([]*message, error) {
			steps = append(steps, fmt.Sprintf("read %v", id))
			return read(ctx, inbox, after, limit)
		},
		Seq: seqOf,
		RaiseMarks: func(_ context.Context, batch string) (string, error) {
			steps = append(steps, batch)
			return "1", nil
		},
		Counter: func(ID) seqsvr.Counter { return seqsvr.Key(inbox) },
	}))
	equal(brief(feed.Sync(background, id, "", 0)), "[1] 1 false")
	return steps
}

// readForEachUser expects a read for each caller, although all ask for the same rows at once.
func readForEachUser(inbox string) {
	plain := newFeed(options{Read: read})
	personal := newFeed(options{Read: func(ctx context.Context, id string, after int64, limit int) ([]*message, error) {
		rows, err := read(ctx, id, after, limit)
		for _, row := range rows {
			row.Readers = append(row.Readers, ctx.Value(userKey{}).(int))
		}
		return rows, err
	}})
	send(inbox)
	var users sync.WaitGroup
	for user := range 20 {
		users.Add(1)
		go func() {
			defer users.Done()
			ctx, own := context.WithValue(background, userKey{}, user), []*message{{1, []int{user}}}
			edited := must(plain.Sync(ctx, inbox, "", 0)).Rows
			edited[0].Readers = append(edited[0].Readers, user)
			equal(must(personal.Sync(ctx, inbox, "", 0)).Rows, own)
			equal(personal.Follow(ctx, inbox, "", func(next page) error { equal(next.Rows, own); return errLeft }), errLeft)
			equal(edited, own)
		}()
	}
	users.Wait()
}

func fail(inbox string) {
	feed := newFeed(options{Read: read})
	send(inbox)
	equal(errors.Is(errorOf(feed.Sync(background, inbox, "99", 0)), seqsvr.ErrCursorAhead), true)
	ahead := feed.Follow(background, inbox, "99", func(page) error { return errLeft })
	equal(errors.Is(ahead, seqsvr.ErrCursorAhead), true)
	equal(seqsvr.Code(errorOf(feed.Sync(background, inbox, "x", 0))), "INVALID_ARGUMENT")
	inScope := client.Scope(background, func(ctx context.Context) error { return errorOf(feed.Sync(ctx, inbox, 0, 0)) })
	equal(seqsvr.Code(inScope), "INVALID_ARGUMENT")

	silent := newFeed(options{
		Read: func(ctx context.Context, _ string, _ int64, _ int) ([]*message, error) {
			<-ctx.Done()
			return nil, errOutage
		},
		Timeout: 50 * time.Millisecond,
	})
	equal(errors.Is(errorOf(silent.Sync(background, inbox, 0, 0)), errOutage), true)
	closed := feed.Follow(background, inbox, 0, func(page) error { client.Close(); return nil })
	equal(errors.Is(closed, seqsvr.ErrClosed), true)
}

func newFeed(given options) *seqsvr.Feed[string, *message] {
	given.Seq = seqOf
	return must(seqsvr.NewFeed(client, given))
}

func read(_ context.Context, inbox string, after int64, limit int) (rows []*message, err error) {
	tableLock.Lock()
	defer tableLock.Unlock()
	for _, seq := range table[inbox] {
		if seq > after && len(rows) < limit {
			rows = append(rows, &message{Seq: seq})
		}
	}
	return rows, nil
}

func send(inbox string) {
	must(client.Write(background, seqsvr.Key(inbox), func(seq int64) error { insert(inbox, seq); return nil }))
}

func insert(inbox string, seq int64) {
	tableLock.Lock()
	defer tableLock.Unlock()
	table[inbox] = append(table[inbox], seq)
}

func storeNothing(int64) error { return nil }

func seqOf(row *message) int64 { return row.Seq }

func brief(got page, err error) string {
	var seqs []int64
	for _, row := range must(got, err).Rows {
		seqs = append(seqs, row.Seq)
	}
	return fmt.Sprintf("%v %s %t", seqs, got.Cursor, got.More)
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
