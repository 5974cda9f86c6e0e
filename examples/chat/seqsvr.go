package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	"seqsvr"
)

const storeUnderSeqs = `WITH taken (user_id, seq) AS (
	SELECT * FROM unnest(@users::bigint[], @seqs::bigint[])) `

// seqsvrInboxes gives each user a counter.
type seqsvrInboxes struct {
	client *seqsvr.Client
	db     *pgxpool.Pool
	feed   *seqsvr.Feed[int64, message]
}

// connect takes the comma-separated URLs of the nodes. The first one's token and TLS mode apply to all.
func connect(urls string) (*seqsvr.Client, error) {
	var first *redis.Options
	var addresses []string
	for url := range strings.SplitSeq(urls, ",") {
		options, err := redis.ParseURL(strings.TrimSpace(url))
		if err != nil {
			return nil, err
		}
		first, addresses = cmp.Or(first, options), append(addresses, options.Addr)
	}
	return seqsvr.NewFailover(first, addresses...)
}

func newSeqsvrInboxes(
	stopping context.Context, client *seqsvr.Client, db *pgxpool.Pool, hasMark bool,
) (inboxes, error) {
	options := seqsvr.FeedOptions[int64, message]{
		Shared: true, // Remove this under row-level security, or if Read depends on who asks.
		Read: func(ctx context.Context, user, after int64, limit int) ([]message, error) {
			return readMessages(ctx, db, user, after, limit)
		},
		Seq:      func(it message) int64 { return it.Seq },
		Counter:  inboxOf,
		PageSize: pageSize,
	}
	if hasMark {
		options.RaiseMarks = func(ctx context.Context, batch string) (marks string, err error) {
			err = db.QueryRow(ctx, `CALL seqsvr_mark.try_raise_inboxes($1)`, batch).Scan(&marks)
			return marks, err
		}
	}
	feed, err := seqsvr.NewFeed(client, options)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(stopping, feed.Close)
	return seqsvrInboxes{client, db, feed}, nil
}

func (s seqsvrInboxes) send(ctx context.Context, statement string, users []int64, args pgx.NamedArgs) error {
	counters := make([]seqsvr.Counter, len(users))
	for at, user := range users {
		counters[at] = inboxOf(user)
	}
	_, err := s.client.WriteManyRepeatable(ctx, counters, func(seqs []int64) error {
		args["users"], args["seqs"] = users, seqs
		return storeNumbered(ctx, s.db, storeUnderSeqs+statement, args)
	})
	return err
}

func (s seqsvrInboxes) endpoint(authorize func(*http.Request) (*seqsvr.Access[int64], error)) http.Handler {
	return s.feed.Endpoint(seqsvr.EndpointOptions[int64, message]{
		Authorize: authorize,
		ToJSON:    func(it message, _ *seqsvr.Access[int64]) any { return it }, // Its tags choose the fields.
	})
}

// storeNumbered runs a statement under reserved numbers, and frees them if it has certainly stored nothing.
func storeNumbered(ctx context.Context, db *pgxpool.Pool, statement string, args pgx.NamedArgs) error {
	// A statement that is cut off may still commit, and readers would wait for it.
	err := store(context.WithoutCancel(ctx), db, statement, args)
	refusal, isRefused := errors.AsType[*pgconn.PgError](err)
	if errors.Is(err, errUnknownMessage) || (isRefused && refusal.SeverityUnlocalized == "ERROR") {
		return errors.Join(seqsvr.ErrRolledBack, err)
	}
	return err
}

func inboxOf(user int64) seqsvr.Counter { return seqsvr.Key(fmt.Sprint("inbox/", user)) }
