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
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	bodyBytesMax = 16 << 10
	stopWithin   = 10 * time.Second
)

var errInvalid = errors.New("invalid request")

// inboxes numbers the messages of each user, and delivers them to devices.
type inboxes interface {
	// send stores the message for all the users or for none. After an error, send it again with the same id.
	send(ctx context.Context, users []int64, message draft) error
	// follow delivers the messages above the cursor until ctx ends.
	follow(ctx context.Context, user, cursor int64, deliver func(page) error) error
}

type server struct {
	db      *pgxpool.Pool
	inboxes inboxes
	// stopping ends the streams of the devices, which then connect to another backend.
	stopping context.Context
}

func main() {
	listen := flag.String("listen", "127.0.0.1:8080", "the address for HTTP")
	onRow := flag.Bool("row", false, "number the messages with a counter row instead of seqsvr")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	s := server{db: must(openDatabase(ctx, os.Getenv("DATABASE_URL"))), stopping: ctx}
	if *onRow {
		s.inboxes = must(newRowInboxes(ctx, s.db))
	} else {
		s.inboxes = must(newSeqsvrInboxes(cmp.Or(os.Getenv("SEQSVR_URL"), "redis://127.0.0.1:7078"), s.db))
	}
	http.Handle("POST /messages", handler(s.send))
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
	// The running sends finish, so that their readers need not wait for the write timeout.
	deadline, cancel := context.WithTimeout(context.Background(), stopWithin)
	defer cancel()
	if err := web.Shutdown(deadline); err != nil {
		log.Print(err)
	}
}

func (s server) send(w http.ResponseWriter, r *http.Request) error {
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
	return s.inboxes.send(r.Context(), users, message)
}

// follow streams a page of JSON for each batch of new messages, until the device leaves.
func (s server) follow(w http.ResponseWriter, r *http.Request) error {
	user, userErr := strconv.ParseInt(r.PathValue("user"), 10, 64)
	cursor, cursorErr := strconv.ParseUint(cmp.Or(r.FormValue("cursor"), "0"), 10, 63)
	if err := errors.Join(userErr, cursorErr); err != nil {
		return fmt.Errorf("%w: %v", errInvalid, err)
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(s.stopping, cancel)()
	w.Header().Set("Content-Type", "application/x-ndjson")
	flush, pages := http.NewResponseController(w).Flush, json.NewEncoder(w)
	if err := flush(); err != nil {
		return nil
	}
	err := s.inboxes.follow(ctx, user, int64(cursor), func(next page) error {
		return errors.Join(pages.Encode(next), flush())
	})
	if ctx.Err() != nil {
		return nil
	}
	return pages.Encode(map[string]string{"error": err.Error()})
}

func (s server) membership(statement string) handler {
	return func(_ http.ResponseWriter, r *http.Request) error {
		user, err := strconv.ParseInt(r.PathValue("user"), 10, 64)
		if err != nil {
			return fmt.Errorf("%w: %v", errInvalid, err)
		}
		_, err = s.db.Exec(r.Context(), statement, r.PathValue("group"), user)
		return err
	}
}

// handler answers an error with 400 if the request is wrong, and with 503 if it should be sent again.
type handler func(http.ResponseWriter, *http.Request) error

func (handle handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	err := handle(w, r)
	refusal, isRefused := errors.AsType[*pgconn.PgError](err)
	if errors.Is(err, errInvalid) || (isRefused && refusal.Code[:2] == "22") {
		http.Error(w, err.Error(), http.StatusBadRequest)
	} else if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
