// A chat backend on PostgreSQL. Any number of these processes may serve the same users.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"seqsvr"
)

const (
	bodyBytesMax = 16 << 10
	stopWithin   = 10 * time.Second
	longPollFor  = 20 * time.Second
	// Heartbeats keep proxies from closing a quiet stream, and let both ends notice a dead one.
	heartbeatEvery = 15 * time.Second
)

var (
	errInvalid        = errors.New("invalid request")
	errForbidden      = errors.New("this inbox may not be read")
	errUnknownMessage = errors.New("no message has this id")
)

// inboxes numbers the messages of each user, and delivers them to devices.
type inboxes interface {
	// send runs the statement for all the users or for none. After an error, send the message again with the same id.
	send(ctx context.Context, statement string, users []int64, message draft) error
	// sync returns the next page, and waits for a while if there is none.
	sync(ctx context.Context, user, cursor int64) (page, error)
	// follow delivers the messages above the cursor until ctx ends, or the process stops.
	follow(ctx context.Context, user, cursor int64, deliver func(page) error) error
}

type server struct {
	db      *pgxpool.Pool
	inboxes inboxes
}

func main() {
	listen := flag.String("listen", "127.0.0.1:8080", "the address for HTTP")
	onRow := flag.Bool("row", false, "number the messages with a counter row instead of seqsvr")
	hasMark := flag.Bool("mark", false, "raise the mark of the table messages")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	s := server{db: must(openDatabase(ctx, os.Getenv("DATABASE_URL")))}
	if *onRow {
		s.inboxes = must(newRowInboxes(ctx, s.db))
	} else {
		s.inboxes = must(newSeqsvrInboxes(ctx, cmp.Or(os.Getenv("SEQSVR_URL"), "redis://127.0.0.1:7078"), s.db, *hasMark))
	}
	http.Handle("POST /messages", s.send(upsert))
	http.Handle("PATCH /messages", s.send(change))
	http.Handle("GET /users/{user}/sync", handler(s.sync))
	http.Handle("GET /users/{user}/messages", handler(s.follow))
	http.Handle("PUT /groups/{group}/members/{user}", s.membership(addMember))
	http.Handle("DELETE /groups/{group}/members/{user}", s.membership(removeMember))
	web := &http.Server{Addr: *listen, ReadHeaderTimeout: stopWithin}
	go func() {
		if err := web.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			log.Fatal(err)
		}
	}()
	log.Printf("serving http://%s", *listen)
	<-ctx.Done()
	// The inboxes now end the requests of waiting devices. Running sends finish, so that no reader waits for them.
	deadline, cancel := context.WithTimeout(context.Background(), stopWithin)
	defer cancel()
	if err := web.Shutdown(deadline); err != nil {
		log.Print(err)
	}
}

func (s server) send(statement string) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		var message draft
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, bodyBytesMax)).Decode(&message); err != nil {
			return fmt.Errorf("%w: %v", errInvalid, err)
		}
		if message.ID == "" || (message.To == 0) == (message.Group == "") {
			return fmt.Errorf(`%w: a message needs "id", and either "to" or "group"`, errInvalid)
		}
		users, err := recipientsOf(r.Context(), s.db, message)
		if err != nil {
			return err
		}
		return s.inboxes.send(r.Context(), statement, users, message)
	}
}

// deviceOf returns the user from the access check, and the device's cursor.
func (s server) deviceOf(r *http.Request) (user, cursor int64, err error) {
	named, userErr := strconv.ParseInt(r.PathValue("user"), 10, 64)
	after, cursorErr := strconv.ParseUint(cmp.Or(r.FormValue("cursor"), "0"), 10, 63)
	if err := errors.Join(userErr, cursorErr); err != nil {
		return 0, 0, fmt.Errorf("%w: %v", errInvalid, err)
	}
	user, err = authorize(r.Context(), s.db, named)
	return user, int64(after), err
}

// sync answers a long poll.
func (s server) sync(w http.ResponseWriter, r *http.Request) error {
	user, cursor, err := s.deviceOf(r)
	if err != nil {
		return err
	}
	next, err := s.inboxes.sync(r.Context(), user, cursor)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(w).Encode(next)
}

// follow streams a page of JSON for each batch of new messages, and an empty one as a heartbeat.
func (s server) follow(w http.ResponseWriter, r *http.Request) error {
	user, cursor, err := s.deviceOf(r)
	if err != nil {
		return err
	}
	ctx, end := context.WithCancelCause(r.Context())
	pages := make(chan page)
	var following sync.WaitGroup
	defer following.Wait()
	defer end(nil)
	following.Go(func() {
		end(s.inboxes.follow(ctx, user, cursor, func(next page) error {
			select {
			case pages <- next:
			case <-ctx.Done():
			}
			return context.Cause(ctx)
		}))
	})
	w.Header().Set("Content-Type", "application/x-ndjson")
	stream, lines := http.NewResponseController(w), json.NewEncoder(w)
	for next := emptyPage(cursor); err == nil && stream.Flush() == nil; {
		select {
		case next = <-pages:
		case <-time.After(heartbeatEvery):
			next = page{Messages: []message{}, Cursor: next.Cursor}
		case <-ctx.Done():
			return endStream(lines, context.Cause(ctx))
		}
		err = errors.Join(stream.SetWriteDeadline(time.Now().Add(2*heartbeatEvery)), lines.Encode(next))
	}
	return nil // The device has gone.
}

// endStream sends an error only if the cursor is wrong, because the device then starts again from 0.
func endStream(lines *json.Encoder, cause error) error {
	if seqsvr.Argument(cause) == "cursor" {
		return lines.Encode(map[string]string{"error": cause.Error()})
	}
	if statusOf(cause) == http.StatusInternalServerError {
		log.Print(cause)
	}
	return nil
}

func (s server) membership(statement string) handler {
	return func(_ http.ResponseWriter, r *http.Request) error {
		user, err := strconv.ParseInt(r.PathValue("user"), 10, 64)
		if err != nil {
			return fmt.Errorf("%w: %v", errInvalid, err)
		}
		ctx, cancel := context.WithTimeout(r.Context(), replyTimeout)
		defer cancel()
		_, err = s.db.Exec(ctx, statement, r.PathValue("group"), user)
		return err
	}
}

type handler func(http.ResponseWriter, *http.Request) error

func (handle handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store") // Otherwise a browser keeps even a 410.
	err := handle(w, r)
	if err == nil {
		return
	}
	status := statusOf(err)
	if status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	http.Error(w, err.Error(), status)
}

// statusOf returns a 4xx for the device's mistakes, 500 for our own, and 503 if the request should be sent again.
func statusOf(err error) int {
	refusal, isRefused := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.Is(err, errForbidden):
		return http.StatusForbidden
	case errors.Is(err, errUnknownMessage):
		return http.StatusNotFound
	case errors.Is(err, seqsvr.ErrCursorAhead):
		return http.StatusGone
	case errors.Is(err, errInvalid), seqsvr.Argument(err) != "", isRefused && refusal.Code[:2] == "22":
		return http.StatusBadRequest
	case seqsvr.Code(err) == "INVALID_ARGUMENT":
		return http.StatusInternalServerError
	}
	return http.StatusServiceUnavailable
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
