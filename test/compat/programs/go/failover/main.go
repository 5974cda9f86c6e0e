// A program written for release 0.5.0, which uses every public name that this release added.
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
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

// sequences and reservation are how an application wraps the library. They require the exact signatures.
type sequences interface {
	NextRange(context.Context, seqsvr.Counter, int) (int64, int64, error)
	Advance(context.Context, seqsvr.Counter, int64) (int64, error)
	Reserve(context.Context, ...seqsvr.Counter) (*seqsvr.Reservation, error)
	Stable(context.Context, seqsvr.Counter, int64) (int64, error)
	WaitStable(context.Context, seqsvr.Counter, int64, time.Duration) (int64, error)
}

type reservation interface {
	Settle(context.Context) error
	Cancel(context.Context) error
	Deadline() time.Time
}

var (
	connect  func(*redis.Options, ...string) (*seqsvr.Client, error) = seqsvr.NewFailover
	code     func(error) string                                      = seqsvr.Code
	ctx                                                              = context.Background()
	firstUID                                                         = must(strconv.ParseUint(os.Args[3], 10, 64))
)

func main() {
	live, broken := "127.0.0.1:"+os.Args[1], "127.0.0.1:"+os.Args[2]
	client := must(connect(&redis.Options{PoolSize: 2}, broken, live))
	takeNumbers(client)
	reserve(client)
	settleLate(client)
	client.Close()
	equal(codeOf(client.Next(ctx, uid(0))), "CLOSED")
	equal(must(must(connect(nil, live+","+broken)).Next(ctx, uid(0))), 101)
	equal(codeOf(connect(nil)), "INVALID_ARGUMENT")
	brief, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	equal(codeOf(must(connect(nil, broken)).Next(brief, uid(0))), "TIMEOUT")
	equal(code(fmt.Errorf("wrapped: %w", seqsvr.ErrSlowDatabase)), "RESOURCE_EXHAUSTED")
	equal([]string{code(context.Canceled), code(errors.New("other")), code(nil)}, []string{"ABORTED", "", ""})
	fmt.Println("passed")
}

func takeNumbers(client sequences) {
	first, last, err := client.NextRange(ctx, uid(0), 5)
	equal([]int64{first, must(last, err)}, []int64{1, 5})
	equal(must(client.Advance(ctx, uid(0), 100)), 100)
	equal(must(client.Advance(ctx, uid(0), 50)), 100)
	equal(codeOf(client.Advance(ctx, seqsvr.Key(""), 1)), "INVALID_ARGUMENT")
}

func reserve(client sequences) {
	open := must(client.Reserve(ctx, uid(1), uid(2), uid(1)))
	equal(open.Seqs, []int64{1, 1, 1})
	equal(open.Deadline().After(time.Now()), true)
	equal(must(client.Stable(ctx, uid(1), 0)), 0)
	equal(open.Settle(ctx), nil)
	equal(must(client.WaitStable(ctx, uid(1), 0, time.Minute)), 1)
	var cancelled reservation = must(client.Reserve(ctx, uid(1)))
	equal(cancelled.Cancel(ctx), nil)
	equal(must(client.WaitStable(ctx, uid(1), 1, time.Minute)), 2)
	equal(must(client.WaitStable(ctx, uid(1), 2, time.Millisecond)), 2)
	equal(codeOf(client.Stable(ctx, uid(1), 1<<40)), "OUT_OF_RANGE")
}

func settleLate(client sequences) {
	open := must(client.Reserve(ctx, uid(3)))
	equal(must(client.WaitStable(ctx, uid(3), 0, time.Minute)), 1)
	var late *seqsvr.LateError
	equal(errors.As(open.Settle(ctx), &late), true)
	equal(late.Counters, []seqsvr.Counter{uid(3)})
	equal(errors.Is(late.Unwrap(), seqsvr.ErrLate), true)
	equal(code(late), "TIMEOUT")
}

func uid(offset uint64) seqsvr.Counter { return seqsvr.UID(firstUID + offset) }

func codeOf(_ any, err error) string { return code(err) }

func must[Value any](value Value, err error) Value {
	equal(err, nil)
	return value
}

func equal[Value any](got, want Value) {
	if !reflect.DeepEqual(got, want) {
		panic(fmt.Sprintf("got %v, want %v", got, want))
	}
}
