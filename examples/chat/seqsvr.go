package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	"seqsvr"
)

const storeUnderSeqs = `WITH taken (user_id, seq) AS (
	SELECT * FROM unnest(@users::bigint[], @seqs::bigint[])) ` + upsert

// seqsvrInboxes is all that this backend knows about seqsvr.
type seqsvrInboxes struct {
	client *seqsvr.Client
	db     *pgxpool.Pool
}

func newSeqsvrInboxes(url string, db *pgxpool.Pool) (inboxes, error) {
	options, err := redis.ParseURL(url)
	if err != nil {
		return nil, err
	}
	return seqsvrInboxes{seqsvr.New(redis.NewClient(options)), db}, nil
}

func (s seqsvrInboxes) send(ctx context.Context, users []int64, message draft) error {
	counters := make([]seqsvr.Counter, len(users))
	for at, user := range users {
		counters[at] = inboxOf(user)
	}
	_, err := s.client.WriteMany(ctx, counters, func(seqs []int64) error {
		// A statement that is cut off may still commit, and readers would wait for it.
		_, err := s.db.Exec(context.WithoutCancel(ctx), storeUnderSeqs, message.args(users, seqs))
		refusal, isRefused := errors.AsType[*pgconn.PgError](err)
		if isRefused && refusal.SeverityUnlocalized == "ERROR" {
			return errors.Join(seqsvr.ErrRolledBack, err)
		}
		return err
	})
	return err
}

func (s seqsvrInboxes) follow(ctx context.Context, user, cursor int64, read func(after, upTo, show int64) error) error {
	return s.client.FollowEarly(ctx, inboxOf(user), cursor, func(next seqsvr.Range) error {
		return read(next.After, next.UpTo, next.ShowUpTo)
	})
}

func inboxOf(user int64) seqsvr.Counter { return seqsvr.Key(fmt.Sprint("inbox/", user)) }
