package main

import (
	"context"
	"fmt"
	"log"
	"maps"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"seqsvr"
)

const (
	subscribe   = `INSERT INTO subscribers VALUES ($1, $2) ON CONFLICT DO NOTHING`
	unsubscribe = `DELETE FROM subscribers WHERE channel = $1 AND user_id = $2`

	// These are upsert and change for a channel, which has one row for all its subscribers.
	upsertPost = `INSERT INTO posts AS old (channel, sender, id, body, seq, place)
		VALUES (@channel, @from, @id, @text, @seq, @seq)
		ON CONFLICT (channel, sender, id) DO UPDATE SET seq = GREATEST(old.seq, excluded.seq)`
	changePost = `UPDATE posts SET seq = GREATEST(seq, @seq), is_deleted = is_deleted OR @deleted,
			body = CASE WHEN is_deleted OR @deleted THEN '' ELSE @text END
		WHERE channel = @channel AND sender = @from AND id = @id`
)

// channels gives each channel a counter of its own, so that a send costs the same for any number of subscribers.
type channels struct {
	client *seqsvr.Client
	db     *pgxpool.Pool
	feed   *seqsvr.Feed[string, message]
}

// login has a page for each channel with news. The device asks again while More is true.
type login struct {
	Pages  []page                     `json:"pages"`
	Errors []seqsvr.IDFailure[string] `json:"errors"`
	More   bool                       `json:"more"`
}

// channelError names the channel whose follow has ended a stream.
type channelError struct {
	error
	channel string
}

func (e channelError) Unwrap() error { return e.error }

func newChannels(stopping context.Context, client *seqsvr.Client, db *pgxpool.Pool, hasMark bool) (*channels, error) {
	options := seqsvr.FeedOptions[string, message]{
		Shared: true, // All subscribers get the same rows, so one query serves them all.
		Read: func(ctx context.Context, channel string, after int64, limit int) ([]message, error) {
			ctx, cancel := context.WithTimeout(ctx, replyTimeout)
			defer cancel()
			rows, _ := db.Query(ctx, `SELECT id, sender, 0, '', channel, body, is_deleted, seq, place, sent_at, NULL::json
				FROM posts WHERE channel = $1 AND seq > $2 ORDER BY seq LIMIT $3`, channel, after, limit)
			return pgx.CollectRows(rows, pgx.RowToStructByPos[message])
		},
		Seq:      func(it message) int64 { return it.Seq },
		Counter:  counterOf,
		PageSize: pageSize,
	}
	if hasMark {
		options.RaiseMarks = func(ctx context.Context, batch string) (marks string, err error) {
			err = db.QueryRow(ctx, `CALL seqsvr_mark.try_raise_channels($1)`, batch).Scan(&marks)
			return marks, err
		}
	}
	feed, err := seqsvr.NewFeed(client, options)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(stopping, feed.Close)
	return &channels{client, db, feed}, nil
}

func (c *channels) send(ctx context.Context, statement string, post draft) error {
	cursors, err := c.cursorsOf(ctx, post.From, nil)
	if err != nil {
		return err
	}
	if _, isSubscribed := cursors[post.Channel]; !isSubscribed {
		return fmt.Errorf("%w: the sender must subscribe to %q", errInvalid, post.Channel)
	}
	_, err = c.client.WriteRepeatable(ctx, counterOf(post.Channel), func(seq int64) error {
		args := post.args()
		args["seq"] = seq
		return storeNumbered(ctx, c.db, statement, args)
	})
	return err
}

// cursorsOf is the access check. It returns the user's channels, each with the device's cursor or else with 0.
func (c *channels) cursorsOf(ctx context.Context, user int64, saved map[string]string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	rows, _ := c.db.Query(ctx, `SELECT channel FROM subscribers WHERE user_id = $1`, user)
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	cursors := make(map[string]string, len(names))
	for _, name := range names {
		cursors[name] = saved[name]
	}
	return cursors, err
}

// login asks seqsvr once for up to 1,000 channels, and reads only those with news.
func (c *channels) login(ctx context.Context, cursors map[string]string) (login, error) {
	result, err := c.feed.SyncMany(ctx, maps.All(cursors))
	answer := login{Pages: []page{}, Errors: result.Errors, More: result.More}
	for _, it := range result.Pages {
		answer.Pages = append(answer.Pages, page{it.Page, it.ID})
	}
	for _, it := range result.Errors {
		if it.Argument == "" {
			log.Print(it.ID, ": ", it.Err)
		}
	}
	return answer, err
}

// follow delivers the pages of all these channels, until ctx ends or one of them fails.
func (c *channels) follow(ctx context.Context, cursors map[string]string, deliver func(page) error) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	var following sync.WaitGroup
	defer following.Wait()
	for channel, cursor := range cursors {
		following.Go(func() {
			err := c.feed.Follow(ctx, channel, cursor, func(next seqsvr.Page[message]) error {
				return deliver(page{next, channel})
			})
			end(channelError{err, channel})
		})
	}
	<-ctx.Done()
	return context.Cause(ctx)
}

func counterOf(channel string) seqsvr.Counter { return seqsvr.Key("channel/" + channel) }
