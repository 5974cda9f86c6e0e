// A program written for release 0.4.0, which uses every public name of that library.
//
// It stands for users' programs, so never adapt it to a later release.
// Arguments: the Redis port, a port that drops every connection, and the first of ten unused uids.
package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

// sequences is how an application wraps the client. It requires the exact signatures.
type sequences interface {
	Next(context.Context, seqsvr.Counter) (int64, error)
	Write(context.Context, seqsvr.Counter, func(int64) error) (int64, error)
	WriteMany(context.Context, []seqsvr.Counter, func([]int64) error) ([]int64, error)
	Follow(context.Context, seqsvr.Counter, int64, func(seqsvr.Range) error) error
	FollowEarly(context.Context, seqsvr.Counter, int64, func(seqsvr.Range) error) error
	Close()
}

var (
	connect  func(*redis.Client) *seqsvr.Client = seqsvr.New
	ctx                                         = context.Background()
	firstUID                                    = must(strconv.ParseUint(os.Args[3], 10, 64))
)

func main() {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Args[1]})
	client := connect(rdb)
	takeNumbers(client)
	writeRecords(client)
	follow(client)
	followEarly(client)
	writeLate(client)
	endReaders(client)
	// Close ends only the readers.
	equal(must(client.Next(ctx, uid(0))), 3)
	equal(rdb.Close(), nil)
	is(errorOf(client.Next(ctx, uid(0))), redis.ErrClosed)
	giveUp(connect(redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Args[2]})))
	fmt.Println("passed")
}

func takeNumbers(client sequences) {
	equal(must(client.Next(ctx, uid(0))), 1)
	equal(must(client.Next(ctx, uid(0))), 2)
	equal(must(client.Next(ctx, seqsvr.Key(os.Args[3]))), 1)
	equal(map[seqsvr.Counter]bool{uid(0): true}[uid(0)], true)
	isReply(errorOf(client.Next(ctx, seqsvr.Key(""))))
	isReply(errorOf(client.Next(ctx, seqsvr.UID(math.MaxUint64))))
}

func writeRecords(client sequences) {
	var stored []int64
	store := func(seqs []int64) error { stored = append(stored, seqs...); return nil }
	equal(must(client.Write(ctx, uid(1), ignore)), 1)
	equal(must(client.WriteMany(ctx, []seqsvr.Counter{uid(1), uid(2)}, store)), []int64{2, 1})
	key := seqsvr.Key("é/" + os.Args[3])
	equal(must(client.WriteMany(ctx, []seqsvr.Counter{key, key}, store)), []int64{1, 1})
	errorOf(client.WriteMany(ctx, nil, store))
	errorOf(client.WriteMany(ctx, []seqsvr.Counter{key, uid(1)}, store))
	isReply(errorOf(client.Write(ctx, seqsvr.Key(""), ignore)))
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	equal(errorOf(client.WriteMany(cancelled, []seqsvr.Counter{key}, store)), context.Canceled)
	equal(stored, []int64{2, 1, 1, 1})
	for _, failure := range []error{fmt.Errorf("no funds: %w", seqsvr.ErrRolledBack), errors.New("no table")} {
		equal(errorOf(client.Write(ctx, uid(2), func(int64) error { return failure })), failure)
	}
}

func follow(client sequences) {
	must(client.Write(ctx, uid(3), ignore))
	device, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	left := errors.New("the device left")
	var ranges []seqsvr.Range
	equal(client.Follow(device, uid(3), 0, func(found seqsvr.Range) error {
		switch ranges = append(ranges, found); len(ranges) {
		case 1:
			return errors.New("the first read fails")
		case 2:
			must(client.Write(ctx, uid(3), ignore))
		default:
			leave(left)
		}
		return nil
	}), left)
	first := seqsvr.Range{After: 0, UpTo: 1, ShowUpTo: 1}
	equal(ranges, []seqsvr.Range{first, first, {After: 1, UpTo: 2, ShowUpTo: 2}})
}

func followEarly(client sequences) {
	must(client.Write(ctx, uid(4), func(int64) error {
		must(client.Write(ctx, uid(4), ignore))
		equal(firstRange(client.FollowEarly, uid(4)), seqsvr.Range{ShowUpTo: 2})
		return nil
	}))
}

func writeLate(client *seqsvr.Client) {
	err := errorOf(client.WriteRepeatable(ctx, uid(6), func(seq int64) error {
		if seq > 1 {
			return seqsvr.ErrRolledBack
		}
		equal(firstRange(client.Follow, uid(6)).UpTo, seq)
		return nil
	}))
	is(err, seqsvr.ErrLate)
	equal(errors.Is(err, seqsvr.ErrRolledBack), false)
}

func endReaders(client sequences) {
	is(client.Follow(ctx, uid(5), 1<<40, ignore), seqsvr.ErrCursorAhead)
	errorOf(0, client.Follow(ctx, seqsvr.Key(strings.Repeat("k", 513)), 0, ignore))
	equal(client.Follow(ctx, uid(3), 0, func(seqsvr.Range) error { client.Close(); return nil }), seqsvr.ErrClosed)
}

func giveUp(client sequences) {
	brief, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	is(errorOf(client.Write(brief, uid(0), ignore)), context.DeadlineExceeded)
	is(errorOf(client.Next(brief, uid(0))), context.DeadlineExceeded)
}

func firstRange(
	follow func(context.Context, seqsvr.Counter, int64, func(seqsvr.Range) error) error, counter seqsvr.Counter,
) (first seqsvr.Range) {
	device, leave := context.WithTimeout(ctx, time.Minute)
	defer leave()
	is(follow(device, counter, 0, func(found seqsvr.Range) error { first = found; leave(); return nil }), context.Canceled)
	return first
}

func uid(offset uint64) seqsvr.Counter { return seqsvr.UID(firstUID + offset) }

func ignore[Value any](Value) error { return nil }

func must[Value any](value Value, err error) Value {
	equal(err, nil)
	return value
}

func errorOf(value any, err error) error {
	if err == nil {
		panic(fmt.Sprintf("got %v, want an error", value))
	}
	return err
}

func equal[Value any](got, want Value) {
	if !reflect.DeepEqual(got, want) {
		panic(fmt.Sprintf("got %v, want %v", got, want))
	}
}

func is(got, want error) {
	if !errors.Is(got, want) {
		panic(fmt.Sprintf("got %v, want %v", got, want))
	}
}

func isReply(err error) {
	var reply redis.Error
	if !errors.As(err, &reply) {
		panic(fmt.Sprintf("got %v, want a redis.Error", err))
	}
}
