// A chat backend on PostgreSQL. Any number of these processes may serve the same users.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"seqsvr"
)

const (
	bodyBytesMax = 16 << 10
	// A login has a cursor for each of up to 10,000 channels.
	cursorsBytesMax = 1 << 20
	channelBytesMax = 64
	stopWithin      = 10 * time.Second
	// Heartbeats keep proxies from closing a quiet stream of channels, and let both ends notice a dead one.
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
	send(ctx context.Context, statement string, users []int64, args pgx.NamedArgs) error
	// endpoint delivers a user's messages to the devices that authorize admits.
	endpoint(authorize func(*http.Request) (*seqsvr.Access[int64], error)) http.Handler
}

type server struct {
	db      *pgxpool.Pool
	inboxes inboxes
	// channels is nil with -row.
	channels *channels
	stopping context.Context
}

func main() {
	listen := flag.String("listen", "127.0.0.1:8080", "the address for HTTP")
	onRow := flag.Bool("row", false, "number the messages with a counter row instead of seqsvr")
	hasMark := flag.Bool("mark", false, "raise the marks of the tables messages and posts")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	s := server{stopping: ctx, db: must(openDatabase(ctx, os.Getenv("DATABASE_URL")))}
	if *onRow {
		s.inboxes = must(newRowInboxes(ctx, s.db))
	} else {
		client := must(connect(cmp.Or(os.Getenv("SEQSVR_URL"), "redis://127.0.0.1:7078")))
		s.inboxes = must(newSeqsvrInboxes(ctx, client, s.db, *hasMark))
		s.channels = must(newChannels(ctx, client, s.db, *hasMark))
		http.Handle("PUT /channels/{name}/subscribers/{user}", s.subscription(subscribe))
		http.Handle("DELETE /channels/{name}/subscribers/{user}", s.subscription(unsubscribe))
		http.Handle("POST /users/{user}/login", handler(s.login))
		http.Handle("POST /users/{user}/channels", handler(s.followChannels))
	}
	http.Handle("POST /messages", s.send(upsert, upsertPost))
	http.Handle("PATCH /messages", s.send(change, changePost))
	http.Handle("/sync/{user}", s.inboxes.endpoint(s.authorize))
	http.Handle("PUT /users/{user}/read/{kind}/{name}", handler(s.markRead))
	http.Handle("GET /users/{user}/badges", handler(s.badges))
	http.Handle("PUT /groups/{name}/members/{user}", s.membership(addMember))
	http.Handle("DELETE /groups/{name}/members/{user}", s.membership(removeMember))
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

func (s server) send(toInboxes, toChannel string) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		var message draft
		if err := decode(http.MaxBytesReader(w, r.Body, bodyBytesMax), &message); err != nil {
			return err
		}
		if message.ID != "" && message.Channel != "" && message.To == 0 && message.Group == "" && s.channels != nil {
			return s.channels.send(r.Context(), toChannel, message)
		}
		if message.ID == "" || message.Channel != "" || (message.To == 0) == (message.Group == "") {
			return fmt.Errorf(`%w: a message needs "id", and one of "to", "group" and "channel"`, errInvalid)
		}
		users, err := recipientsOf(r.Context(), s.db, message)
		if err != nil {
			return err
		}
		return s.inboxes.send(r.Context(), toInboxes, users, message.args())
	}
}

// userOf is the access check. It returns the user's id as the database stores it.
func (s server) userOf(r *http.Request) (int64, error) {
	named, err := strconv.ParseInt(r.PathValue("user"), 10, 64)
	if err != nil {
		return 0, errForbidden
	}
	return findUser(r.Context(), s.db, named)
}

func (s server) authorize(r *http.Request) (*seqsvr.Access[int64], error) {
	user, err := s.userOf(r)
	if errors.Is(err, errForbidden) {
		return nil, nil
	}
	// Change the version after the database has lost commits, so that all devices start again.
	return &seqsvr.Access[int64]{User: fmt.Sprint(user), ID: user, Version: os.Getenv("DATABASE_VERSION")}, err
}

// channelsOf returns the user's channels, with the cursors from the request's body.
func (s server) channelsOf(w http.ResponseWriter, r *http.Request) (map[string]string, error) {
	user, err := s.userOf(r)
	if err != nil {
		return nil, err
	}
	var saved map[string]string
	if err := decode(http.MaxBytesReader(w, r.Body, cursorsBytesMax), &saved); err != nil {
		return nil, err
	}
	return s.channels.cursorsOf(r.Context(), user, saved)
}

func (s server) login(w http.ResponseWriter, r *http.Request) error {
	cursors, err := s.channelsOf(w, r)
	if err != nil {
		return err
	}
	answer, err := s.channels.login(r.Context(), cursors)
	if err != nil {
		return err
	}
	return reply(w, answer)
}

func (s server) followChannels(w http.ResponseWriter, r *http.Request) error {
	cursors, err := s.channelsOf(w, r)
	if err != nil {
		return err
	}
	return stream(w, r, func(ctx context.Context, deliver func(page) error) error {
		ctx, end := context.WithCancel(ctx)
		defer context.AfterFunc(s.stopping, end)() // Without channels, no feed would end this stream.
		defer end()
		return s.channels.follow(ctx, cursors, deliver)
	})
}

func (s server) markRead(w http.ResponseWriter, r *http.Request) error {
	user, err := s.userOf(r)
	if err != nil {
		return err
	}
	var read position
	if err := decode(http.MaxBytesReader(w, r.Body, cursorsBytesMax), &read); err != nil {
		return err
	}
	kind := r.PathValue("kind")
	if kind != "users" && kind != "groups" && kind != "channels" {
		return fmt.Errorf(`%w: a conversation begins with "users", "groups" or "channels", got %q`, errInvalid, kind)
	}
	return s.inboxes.send(r.Context(), markRead, []int64{user}, pgx.NamedArgs{
		"user":         user,
		"conversation": kind + "/" + r.PathValue("name"),
		"upTo":         read.UpTo,
		"early":        append([]string{}, read.Early...),
	})
}

func (s server) badges(w http.ResponseWriter, r *http.Request) error {
	user, err := s.userOf(r)
	if err != nil {
		return err
	}
	badges, err := badgesOf(r.Context(), s.db, user)
	if err != nil {
		return err
	}
	return reply(w, badges)
}

// stream sends an event for each page that follow delivers. Unlike the library's endpoint, it can serve many ids.
func stream(w http.ResponseWriter, r *http.Request, follow func(context.Context, func(page) error) error) (err error) {
	ctx, end := context.WithCancelCause(r.Context())
	pages := make(chan page)
	var following sync.WaitGroup
	defer following.Wait()
	defer end(nil)
	following.Go(func() {
		end(follow(ctx, func(next page) error {
			select {
			case pages <- next:
			case <-ctx.Done():
			}
			return context.Cause(ctx)
		}))
	})
	w.Header().Set("Content-Type", "text/event-stream")
	for response := http.NewResponseController(w); err == nil && response.Flush() == nil; {
		event, data := "ping", any(struct{}{})
		select {
		case data = <-pages:
			event = "message"
		case <-time.After(heartbeatEvery):
		case <-ctx.Done():
			return endStream(w, context.Cause(ctx))
		}
		err = errors.Join(response.SetWriteDeadline(time.Now().Add(2*heartbeatEvery)), sendEvent(w, event, data))
	}
	return nil // The device has gone.
}

func sendEvent(w io.Writer, event string, data any) error {
	text, err := json.Marshal(data)
	if err == nil {
		_, err = fmt.Fprintf(w, "event: %s\ndata: %s\n\n", event, text)
	}
	return err
}

// endStream names a channel only if its cursor is wrong, because the device then starts that again from 0.
func endStream(w io.Writer, cause error) error {
	if failed, isChannel := errors.AsType[channelError](cause); isChannel && seqsvr.Argument(cause) == "cursor" {
		return sendEvent(w, "reset", map[string]string{"channel": failed.channel})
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
		_, err = s.db.Exec(ctx, statement, r.PathValue("name"), user)
		return err
	}
}

// subscription refuses a name that would not fit into a key.
func (s server) subscription(statement string) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if name := r.PathValue("name"); len(name) > channelBytesMax {
			return fmt.Errorf("%w: a channel's name has at most %d bytes, got %d", errInvalid, channelBytesMax, len(name))
		}
		return s.membership(statement)(w, r)
	}
}

func decode(body io.Reader, into any) error {
	if err := json.NewDecoder(body).Decode(into); err != nil {
		return fmt.Errorf("%w: %v", errInvalid, err)
	}
	return nil
}

func reply(w http.ResponseWriter, answer any) error {
	w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(w).Encode(answer)
}

type handler func(http.ResponseWriter, *http.Request) error

func (handle handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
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
	case errors.Is(err, errInvalid), isRefused && refusal.Code[:2] == "22":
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
