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
	longPollFor     = 20 * time.Second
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
	send(ctx context.Context, statement string, users []int64, args pgx.NamedArgs) error
	// sync returns the next page, and waits for a while if there is none.
	sync(ctx context.Context, user int64, from bookmark) (page, error)
	// follow delivers the messages after the bookmark until ctx ends, or the process stops.
	follow(ctx context.Context, user int64, from bookmark, deliver func(page) error) error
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
	http.Handle("GET /users/{user}/sync", handler(s.sync))
	http.Handle("GET /users/{user}/messages", handler(s.follow))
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

// deviceOf returns the user from the access check, and where the device stands.
func (s server) deviceOf(r *http.Request) (user int64, from bookmark, err error) {
	named, userErr := strconv.ParseInt(r.PathValue("user"), 10, 64)
	resume := cmp.Or(r.URL.Query().Get("cursor"), "0")
	cursor, cursorErr := seqsvr.PositionOf(resume)
	if err := errors.Join(userErr, cursorErr); err != nil {
		return 0, bookmark{}, fmt.Errorf("%w: %v", errInvalid, err)
	}
	user, err = authorize(r.Context(), s.db, named)
	return user, bookmark{cursor, resume}, err
}

// sync answers a long poll.
func (s server) sync(w http.ResponseWriter, r *http.Request) error {
	user, from, err := s.deviceOf(r)
	if err != nil {
		return err
	}
	next, err := s.inboxes.sync(r.Context(), user, from)
	if err == nil {
		err = authorizePage(r.Context(), s.db, user, next)
	}
	if err != nil {
		return err
	}
	return reply(w, next)
}

func (s server) follow(w http.ResponseWriter, r *http.Request) error {
	user, from, err := s.deviceOf(r)
	if err != nil {
		return err
	}
	return stream(w, r, emptyPage(from), func(ctx context.Context, deliver func(page) error) error {
		return s.inboxes.follow(ctx, user, from, func(next page) error {
			if err := authorizePage(ctx, s.db, user, next); err != nil {
				return err
			}
			return deliver(next)
		})
	})
}

// channelsOf returns the user's channels, with the cursors from the request's body.
func (s server) channelsOf(w http.ResponseWriter, r *http.Request) (map[string]string, error) {
	user, _, err := s.deviceOf(r)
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
	return stream(w, r, emptyPage(bookmark{resume: "0"}), func(ctx context.Context, deliver func(page) error) error {
		ctx, end := context.WithCancel(ctx)
		defer context.AfterFunc(s.stopping, end)() // Without channels, no feed would end this stream.
		defer end()
		return s.channels.follow(ctx, cursors, deliver)
	})
}

func (s server) markRead(w http.ResponseWriter, r *http.Request) error {
	user, _, err := s.deviceOf(r)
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
	user, _, err := s.deviceOf(r)
	if err != nil {
		return err
	}
	badges, err := badgesOf(r.Context(), s.db, user)
	if err != nil {
		return err
	}
	return reply(w, badges)
}

// stream sends the first page, a line of JSON for each page that follow delivers, and an empty page as a heartbeat.
func stream(
	w http.ResponseWriter, r *http.Request, first page, follow func(context.Context, func(page) error) error,
) (err error) {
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
	w.Header().Set("Content-Type", "application/x-ndjson")
	response, lines := http.NewResponseController(w), json.NewEncoder(w)
	for next := first; err == nil && response.Flush() == nil; {
		select {
		case next = <-pages:
		case <-time.After(heartbeatEvery):
			next.Messages = []message{}
		case <-ctx.Done():
			return endStream(lines, context.Cause(ctx))
		}
		err = errors.Join(response.SetWriteDeadline(time.Now().Add(2*heartbeatEvery)), lines.Encode(next))
	}
	return nil // The device has gone.
}

// endStream sends an error only if the cursor is wrong, because the device then starts again from 0.
func endStream(lines *json.Encoder, cause error) error {
	if seqsvr.Argument(cause) == "cursor" {
		line := map[string]string{"error": cause.Error()}
		if failed, isChannel := errors.AsType[channelError](cause); isChannel {
			line["channel"] = failed.channel
		}
		return lines.Encode(line)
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
