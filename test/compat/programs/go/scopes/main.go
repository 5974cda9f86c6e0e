// A program written for release 0.6.0, which uses every public name that this release added.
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
	"regexp"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

var (
	background = context.Background()
	firstUID   = must(strconv.ParseUint(os.Args[3], 10, 64))
)

func main() {
	address := "127.0.0.1:" + os.Args[1]
	rdb := redis.NewClient(&redis.Options{Addr: address})
	config := seqsvr.Config{
		Cluster: regexp.MustCompile(`seqsvr_cluster:(\w+)`).FindStringSubmatch(must(rdb.Info(background).Result()))[1],
		IsVisible: func(_ context.Context, counter seqsvr.Counter, _ int64) (bool, error) {
			return counter.Name() != uid(4).Name(), nil
		},
	}
	commitAndRollBack(must(config.New(rdb)))
	client := must(config.NewFailover(nil, address))
	commitLate(client)
	_, err := client.Write(background, uid(4), store)
	equal(errors.Is(err, seqsvr.ErrNotVisible), true)
	_, err = seqsvr.Config{Cluster: "no id"}.New(rdb)
	equal(seqsvr.Code(err), "INVALID_ARGUMENT")
	fmt.Println("passed")
}

func commitAndRollBack(client *seqsvr.Client) {
	equal(client.Scope(background, func(ctx context.Context) error {
		equal(must(client.Write(ctx, uid(0), store)), 1)
		equal(must(client.Write(seqsvr.Independent(ctx), uid(1), store)), 1)
		equal(must(client.Stable(ctx, uid(0), 0)), 0)
		equal(must(client.Stable(ctx, uid(1), 0)), 1)
		return nil
	}), nil)
	equal(must(client.Stable(background, uid(0), 0)), 1)
	err := client.Scope(background, func(ctx context.Context) error {
		must(client.Write(ctx, uid(0), store))
		return seqsvr.ErrRolledBack
	})
	equal(errors.Is(err, seqsvr.ErrRolledBack), true)
	equal(must(client.Stable(background, uid(0), 0)), 2)
}

func commitLate(client *seqsvr.Client) {
	err := client.Scope(background, func(ctx context.Context) error {
		must(client.Write(ctx, uid(2), store))
		_, err := client.Write(ctx, uid(3), func(int64) error {
			_, err := client.WaitStable(background, uid(3), 0, time.Minute)
			return err
		})
		equal(errors.Is(err, seqsvr.ErrExpired), true)
		return nil
	})
	var late *seqsvr.LateCommitError
	equal(errors.As(err, &late), true)
	equal(late.Counters[0], uid(2))
	equal(late.Seqs[0], 1)
	equal(errors.Is(late.Unwrap(), seqsvr.ErrLate), true)
}

func store(int64) error { return nil }

func uid(offset uint64) seqsvr.Counter { return seqsvr.UID(firstUID + offset) }

func must[Value any](value Value, err error) Value {
	equal(err, nil)
	return value
}

func equal[Value any](got, want Value) {
	if !reflect.DeepEqual(got, want) {
		panic(fmt.Sprintf("got %v, want %v", got, want))
	}
}
