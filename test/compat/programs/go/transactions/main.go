// A program written for release 0.7.0, which uses every public name that this release added.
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

type session struct{ steps []string }

func (s *session) Flush() error {
	s.steps = append(s.steps, "flush")
	return nil
}

func (s *session) begin(_ context.Context, run func(*session) error) error {
	if err := run(s); err != nil {
		s.steps = append(s.steps, "rollback")
		return err
	}
	s.steps = append(s.steps, "commit")
	return nil
}

func main() {
	background := context.Background()
	client := must(seqsvr.Config{}.New(redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Args[1]})))
	inbox := seqsvr.UID(must(strconv.ParseUint(os.Args[3], 10, 64)))
	db := &session{}

	equal(seqsvr.Transaction(background, db.begin, func(ctx context.Context, tx *session) error {
		equal(tx == db, true)
		equal(must(client.Write(ctx, inbox, store)), 1)
		equal(must(client.Stable(ctx, inbox, 0)), 0)
		return nil
	}), nil)
	equal(must(client.Stable(background, inbox, 0)), 1)

	duplicate := errors.New("duplicate key")
	err := seqsvr.Transaction(background, db.begin, func(ctx context.Context, _ *session) error {
		must(client.Write(ctx, inbox, store))
		return duplicate
	})
	equal(errors.Is(err, duplicate), true)
	equal(must(client.Stable(background, inbox, 0)), 2)
	equal(db.steps, []string{"flush", "commit", "rollback"})

	err = seqsvr.Transaction(background, db.begin, func(ctx context.Context, _ *session) error {
		must(client.Write(ctx, inbox, store))
		must(client.WaitStable(background, inbox, 2, time.Minute))
		return nil
	})
	equal(errors.Is(err, seqsvr.ErrExpired), true)
	equal(db.steps[len(db.steps)-1], "rollback")
	fmt.Println("passed")
}

func store(int64) error { return nil }

func must[Value any](value Value, err error) Value {
	equal(err, nil)
	return value
}

func equal[Value any](got, want Value) {
	if !reflect.DeepEqual(got, want) {
		panic(fmt.Sprintf("got %v, want %v", got, want))
	}
}
