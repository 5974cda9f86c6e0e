// Serves the endpoints of applications.suite.ts with the recipes of examples/go-postgresql. Its argument, "pgx" or
// "GORM", selects those that write.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
	"recipes"
	"seqsvr"
)

var errSpam = errors.New("spam")

type server struct{ recipes.Pgx }

type service struct {
	recipes.Gorm
	inboxes *seqsvr.Feed[string, message]
}

type message = recipes.Message

type page struct {
	Rows   []message `json:"messages"`
	Cursor string    `json:"upTo"`
	Resume string    `json:"resume"`
	More   bool      `json:"more"`
}

func main() {
	// The visibility check would turn an early settle into a retry, and hide it from the suite.
	s, withGorm := connect(recipes.ConfigFor(false, nil))
	post := s.post
	if os.Args[1] == "GORM" {
		post = withGorm.post
	}
	http.Handle("POST /inboxes/{user}/messages", handler(func(r *http.Request) (_ any, err error) {
		m := message{Inbox: r.PathValue("user")}
		if err = json.NewDecoder(r.Body).Decode(&m); err == nil {
			m.Seq, err = post(r.Context(), m)
		}
		return m, err
	}))
	http.Handle("GET /inboxes/{user}/messages", handler(func(r *http.Request) (any, error) {
		found, err := withGorm.inboxes.Sync(r.Context(), r.PathValue("user"), r.FormValue("after"), 0)
		return page(found), err
	}))
	http.HandleFunc("GET /inboxes/{user}/stream", withGorm.stream)
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}

func connect(config seqsvr.Config) (server, service) {
	client := must(config.New(openRedis()))
	// The pool outnumbers the senders, so that readers can pass stalled writes.
	pool := must(pgxpool.New(context.Background(), "pool_max_conns=16"))
	must(pool.Exec(context.Background(), `
		CREATE TABLE messages (
			inbox text, id text, seq bigint, body text, deleted boolean DEFAULT false, PRIMARY KEY (inbox, id));
		CREATE INDEX ON messages (inbox, seq)`))
	db := openGorm()
	options := inboxOptions(db)
	options.RaiseMarks = nil // The mark would hide an early settle from the suite.
	return server{recipes.Pgx{Client: client, DB: pool, Upsert: upsert}},
		service{recipes.Gorm{Client: client, DB: db}, must(seqsvr.NewFeed(client, options))}
}

func openRedis() *redis.Client {
	return redis.NewClient(must(redis.ParseURL(os.Getenv("SEQSVR_URL"))))
}

func openGorm() *gorm.DB {
	db := must(gorm.Open(postgres.Open(""), &gorm.Config{Logger: logger.Discard}))
	must(db.DB()).SetMaxIdleConns(12)
	return db
}

// post has its transaction outside Write for every message.
func (s service) post(ctx context.Context, m message) (int64, error) {
	db := s.DB.WithContext(ctx)
	err := s.Transaction(db, func(tx *gorm.DB) error {
		err := s.Save(tx, m)
		if err == nil && strings.Contains(m.Body, "spam") {
			return errSpam
		}
		return err
	})
	if err = s.RenumberIfLate(ctx, m, err); err == nil {
		err = db.Take(&m).Error
	}
	return m.Seq, err
}

// post uses a plain Write, a Transaction and a Reservation for a third of the messages each.
func (s server) post(ctx context.Context, m message) (int64, error) {
	switch rand.N(3) {
	case 0:
		return s.Client.WriteRepeatable(ctx, seqsvr.Key(m.Inbox), func(seq int64) error {
			err := pgx.BeginFunc(ctx, s.DB, func(tx pgx.Tx) error { return upsert(ctx, tx, m, seq) })
			if errors.Is(err, errSpam) {
				return errors.Join(seqsvr.ErrRolledBack, err)
			}
			return err
		})
	case 1:
		return s.Send(ctx, m)
	}
	tx := must(s.DB.Begin(ctx))
	defer tx.Rollback(ctx)
	return s.SendAndCommit(ctx, tx, m)
}

func (s service) stream(w http.ResponseWriter, r *http.Request) {
	ctx, inbox := r.Context(), r.PathValue("user")
	w.Header().Set("Content-Type", "text/event-stream")
	log.Print(s.inboxes.Follow(ctx, inbox, r.FormValue("after"), func(found seqsvr.Page[message]) error {
		fmt.Fprintf(w, "data: %s\n\n", must(json.Marshal(page(found))))
		return http.NewResponseController(w).Flush()
	}))
}

func upsert(ctx context.Context, tx pgx.Tx, m message, seq int64) error {
	_, err := tx.Exec(ctx, `INSERT INTO messages VALUES ($1, $2, $3, $4)
		ON CONFLICT (inbox, id) DO UPDATE SET seq = GREATEST(messages.seq, excluded.seq)`, m.Inbox, m.ID, seq, m.Body)
	if err == nil && strings.Contains(m.Body, "spam") {
		return errSpam
	}
	return err
}

type handler func(*http.Request) (any, error)

func (handle handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch result, err := handle(r); {
	case errors.Is(err, errSpam):
		http.Error(w, err.Error(), http.StatusUnprocessableEntity)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Write(must(json.Marshal(result)))
	}
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}

func inboxOptions(db *gorm.DB) seqsvr.FeedOptions[string, message] {
	return seqsvr.FeedOptions[string, message]{
		Shared: true,
		Read: func(ctx context.Context, inbox string, after int64, limit int) (rows []message, err error) {
			err = db.WithContext(ctx).Where("inbox = ? AND seq > ?", inbox, after).Order("seq").Limit(limit).Find(&rows).Error
			return rows, err
		},
		Seq: func(m message) int64 { return m.Seq },
		RaiseMarks: func(ctx context.Context, batch string) (marks string, err error) {
			err = db.WithContext(ctx).Raw("CALL seqsvr_mark.try_raise_inboxes(?)", batch).Scan(&marks).Error
			return marks, err
		},
	}
}
