package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	counterSchema = schema + `; CREATE TABLE IF NOT EXISTS counters (user_id bigint PRIMARY KEY, seq bigint NOT NULL)`
	storeUnderRow = `WITH taken AS (
		INSERT INTO counters SELECT user_id, 1 FROM unnest(@users::bigint[]) AS user_id ORDER BY user_id
		ON CONFLICT (user_id) DO UPDATE SET seq = counters.seq + 1
		RETURNING user_id, seq, pg_notify('inbox', user_id || ' ' || seq)) `
	// unknown makes a device ask the database for its counter.
	unknown = -1
)

// rowInboxes does the same with a counter row and NOTIFY, for comparison. The row's lock orders the commits.
type rowInboxes struct {
	db       *pgxpool.Pool
	stopping context.Context
	lock     sync.Mutex
	// devices has a channel with the newest number for each device of each user.
	devices map[int64]map[chan int64]bool
}

func newRowInboxes(ctx context.Context, db *pgxpool.Pool) (inboxes, error) {
	r := &rowInboxes{db: db, stopping: ctx, devices: map[int64]map[chan int64]bool{}}
	go func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			log.Print("listening again after: ", r.listen(ctx))
		}
	}()
	_, err := db.Exec(ctx, counterSchema)
	return r, err
}

func (r *rowInboxes) send(ctx context.Context, statement string, users []int64, args pgx.NamedArgs) error {
	args["users"] = users
	return store(ctx, r.db, storeUnderRow+statement, args)
}

func (r *rowInboxes) sync(ctx context.Context, user int64, from bookmark) (page, error) {
	next, errDone := emptyPage(from), errors.New("the wait is over")
	ctx, cancel := context.WithTimeoutCause(ctx, longPollFor, errDone)
	defer cancel()
	err := r.follow(ctx, user, from, func(first page) error {
		next = first
		return errDone
	})
	if err != errDone {
		return page{}, err
	}
	return next, nil
}

func (r *rowInboxes) follow(ctx context.Context, user int64, from bookmark, deliver func(page) error) error {
	cursor, news := from.cursor, make(chan int64, 1)
	news <- unknown
	r.lock.Lock()
	if r.devices[user] == nil {
		r.devices[user] = map[chan int64]bool{}
	}
	r.devices[user][news] = true
	r.lock.Unlock()
	defer func() {
		r.lock.Lock()
		defer r.lock.Unlock()
		if delete(r.devices[user], news); len(r.devices[user]) == 0 {
			delete(r.devices, user)
		}
	}()
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-r.stopping.Done():
			return r.stopping.Err()
		case upTo := <-news:
			if upTo == unknown {
				row := r.db.QueryRow(ctx, `SELECT COALESCE(MAX(seq), 0) FROM counters WHERE user_id = $1`, user)
				if err := row.Scan(&upTo); err != nil {
					return err
				}
			}
			for cursor < upTo {
				messages, err := readMessages(ctx, r.db, user, cursor, pageSize)
				if err != nil {
					return err
				}
				if cursor = upTo; len(messages) > 0 {
					cursor = messages[len(messages)-1].Seq
				}
				text := fmt.Sprint(cursor)
				if err := deliver(page{Messages: messages, Cursor: text, Resume: text, More: cursor < upTo}); err != nil {
					return err
				}
			}
		}
	}
}

func (r *rowInboxes) listen(ctx context.Context) error {
	connection, err := pgx.ConnectConfig(ctx, r.db.Config().ConnConfig)
	if err != nil {
		return err
	}
	defer connection.Close(ctx)
	if _, err := connection.Exec(ctx, "LISTEN inbox"); err != nil {
		return err
	}
	// Notifications may have been lost until now.
	r.lock.Lock()
	for user := range r.devices {
		r.tell(user, unknown)
	}
	r.lock.Unlock()
	for {
		notification, err := connection.WaitForNotification(ctx)
		if err != nil {
			return err
		}
		var user, seq int64
		if _, err := fmt.Sscan(notification.Payload, &user, &seq); err != nil {
			return err
		}
		r.lock.Lock()
		r.tell(user, seq)
		r.lock.Unlock()
	}
}

// tell replaces what the user's devices have not taken yet. It needs the lock.
func (r *rowInboxes) tell(user, seq int64) {
	for news := range r.devices[user] {
		select {
		case <-news:
		default:
		}
		news <- seq
	}
}
