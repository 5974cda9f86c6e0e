package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"seqsvr"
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

// endpoint only streams, and checks the access as often as the library's endpoint does.
func (r *rowInboxes) endpoint(authorize func(*http.Request) (*seqsvr.Access[int64], error)) http.Handler {
	return handler(func(w http.ResponseWriter, request *http.Request) error {
		access, err := authorize(request)
		if err != nil || access == nil {
			return cmp.Or(err, errForbidden)
		}
		cursor, err := strconv.ParseInt(cmp.Or(request.FormValue("resume"), "0"), 10, 64)
		if err != nil {
			return fmt.Errorf("%w: %v", errInvalid, err)
		}
		return stream(w, request, func(ctx context.Context, deliver func(page) error) error {
			return r.follow(ctx, access.ID, cursor, func(next page) error {
				if again, err := authorize(request); err != nil || again == nil {
					return cmp.Or(err, errForbidden)
				}
				return deliver(next)
			})
		})
	})
}

func (r *rowInboxes) follow(ctx context.Context, user, cursor int64, deliver func(page) error) error {
	news := make(chan int64, 1)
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
				next := seqsvr.Page[message]{Rows: messages, Cursor: text, Resume: text, More: cursor < upTo}
				if err := deliver(page{Page: next}); err != nil {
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
