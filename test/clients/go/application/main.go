// Serves the endpoints of applications.suite.ts with the pgx patterns of the Go library's README.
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
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	"seqsvr"
)

var errSpam = errors.New("spam")

type server struct {
	client *seqsvr.Client
	db     *pgxpool.Pool
}

type message struct {
	Inbox string `json:"-"`
	ID    string `json:"id"`
	Seq   int64  `json:"seq,string"`
	Body  string `json:"body"`
}

type page struct {
	UpTo     int64     `json:"upTo,string"`
	Messages []message `json:"messages"`
}

func main() {
	rdb := redis.NewClient(&redis.Options{Addr: os.Getenv("SEQSVR_HOST") + ":" + os.Getenv("SEQSVR_PORT")})
	// The pool outnumbers the senders, so that readers can pass stalled writes.
	s := server{seqsvr.New(rdb), must(pgxpool.New(context.Background(), "pool_max_conns=16"))}
	must(s.db.Exec(context.Background(), `
		CREATE TABLE messages (inbox text, id text, seq bigint, body text, PRIMARY KEY (inbox, id));
		CREATE INDEX ON messages (inbox, seq)`))
	http.Handle("POST /inboxes/{user}/messages", handler(s.post))
	http.Handle("GET /inboxes/{user}/messages", handler(func(r *http.Request) (any, error) {
		return s.sync(r.Context(), r.PathValue("user"), cursorOf(r))
	}))
	http.HandleFunc("GET /inboxes/{user}/stream", s.stream)
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}

// post uses each of the two patterns for half of the messages.
func (s server) post(r *http.Request) (_ any, err error) {
	ctx, m := r.Context(), message{Inbox: r.PathValue("user")}
	if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
		return nil, err
	}
	if rand.N(2) == 0 {
		m.Seq, err = s.send(ctx, m)
		return m, err
	}
	tx := must(s.db.Begin(ctx))
	defer tx.Rollback(ctx)
	m.Seq, err = s.sendAndCommit(ctx, tx, m)
	return m, err
}

func (s server) stream(w http.ResponseWriter, r *http.Request) {
	ctx, inbox := r.Context(), r.PathValue("user")
	w.Header().Set("Content-Type", "text/event-stream")
	log.Print(s.client.Follow(ctx, seqsvr.Key(inbox), cursorOf(r), func(next seqsvr.Range) error {
		found, err := s.read(ctx, inbox, next.After, next.UpTo)
		if err != nil {
			return err
		}
		fmt.Fprintf(w, "data: %s\n\n", must(json.Marshal(found)))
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

func (s server) read(ctx context.Context, inbox string, after, upTo int64) (page, error) {
	const query = `SELECT * FROM messages WHERE inbox = $1 AND seq > $2 AND seq <= $3 ORDER BY seq`
	rows, _ := s.db.Query(ctx, query, inbox, after, upTo)
	messages, err := pgx.CollectRows(rows, pgx.RowToStructByPos[message])
	return page{upTo, messages}, err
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

func cursorOf(r *http.Request) int64 { return must(strconv.ParseInt(r.FormValue("after"), 10, 64)) }

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}
