// A program written for release 0.10.0, which uses every public name that this release added.
//
// It stands for users' programs, so never adapt it to a later release.
// Arguments: the Redis port, a port that drops every connection, and the first of ten unused uids.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"strings"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

type result = seqsvr.SyncManyResult[string, int64]

var (
	background  = context.Background()
	client      = seqsvr.New(redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Args[1]}))
	table       = map[string][]int64{}
	errDatabase = errors.New("a private message of the database")
)

func main() {
	failIndividually()
	pageThrough()
	fmt.Println("passed")
}

func failIndividually() {
	for _, inbox := range []string{"news", "idle", "broken"} {
		send(inbox)
	}
	cursors := map[string]string{"news": "", "idle": "1", "empty": "0", "wrong": "x", "broken": "0"}
	var got result = must(newFeed(0).SyncMany(background, maps.All(cursors)))
	page := seqsvr.Page[int64]{Rows: []int64{1}, Cursor: "1", Resume: "r1"}
	equal(got.Pages, []seqsvr.IDPage[string, int64]{{ID: "news", Page: page}})
	failures := map[string]seqsvr.IDFailure[string]{}
	for _, failure := range got.Errors {
		failures[failure.ID] = failure
	}
	equal(len(failures), 2)
	equal(failures["wrong"].Code+" "+failures["wrong"].Argument, "INVALID_ARGUMENT cursor")
	equal(failures["broken"].Code, "UNAVAILABLE")
	equal(errors.Is(failures["broken"].Err, errDatabase), true)
	text := string(must(json.Marshal(got)))
	prefix := `{"pages":[{"id":"news","rows":[1],"cursor":"1","resume":"r1","more":false}],"errors":[`
	equal(strings.HasPrefix(text, prefix), true)
	equal(strings.Contains(text, "private"), false)
}

func pageThrough() {
	cursors, received := map[string]string{"a": "0", "b": "0", "c": "0"}, map[string]bool{}
	for range 3 {
		for inbox := range cursors {
			send(inbox)
		}
	}
	for feed, more := newFeed(2), true; more; {
		got := must(feed.SyncMany(background, maps.All(cursors)))
		for _, page := range got.Pages {
			cursors[page.ID] = page.Cursor
			for _, seq := range page.Rows {
				received[fmt.Sprint(page.ID, seq)] = true
			}
		}
		more = got.More
	}
	equal(len(received), 9)
	equal(cursors, map[string]string{"a": "3", "b": "3", "c": "3"})
}

func newFeed(pageSize int) *seqsvr.Feed[string, int64] {
	return must(seqsvr.NewFeed(client, seqsvr.FeedOptions[string, int64]{
		Read:     read,
		Seq:      func(row int64) int64 { return row },
		Counter:  counterOf,
		PageSize: pageSize,
	}))
}

func counterOf(inbox string) seqsvr.Counter { return seqsvr.Key("many/" + os.Args[3] + "/" + inbox) }

func read(_ context.Context, inbox string, after int64, limit int) (rows []int64, err error) {
	if inbox == "broken" {
		return nil, errDatabase
	}
	for _, seq := range table[inbox] {
		if seq > after && len(rows) < limit {
			rows = append(rows, seq)
		}
	}
	return rows, nil
}

func send(inbox string) {
	must(client.Write(background, counterOf(inbox), func(seq int64) error {
		table[inbox] = append(table[inbox], seq)
		return nil
	}))
}

func must[Value any](value Value, err error) Value {
	equal(err, nil)
	return value
}

func equal[Value any](got, want Value) {
	if !reflect.DeepEqual(got, want) {
		panic(fmt.Sprintf("got %v, want %v", got, want))
	}
}
