package seqsvr

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"time"
)

const (
	waitDefaultSeconds = 20
	waitMaxSeconds     = 60
	resumeLengthMax    = 8_192
	// heartbeatEvery is how long a stream stays quiet. Proxies commonly close a connection after 30 or 60 s.
	heartbeatEvery = 15 * time.Second
	// stallMax is how long a device may take for one page, and stallAtCloseMax how long once the feed is closed.
	stallMax        = 30 * time.Second
	stallAtCloseMax = time.Second
	streamOpening   = "retry: 1000\n\n"
)

var errAccessChanged = errors.New("seqsvr: the access has changed during the request")

// Access says who reads which id. A device starts again when User, ID or Version changes.
type Access[ID FeedID] struct {
	// User is who asks. It must stay the same for a person, so it is no token or session id.
	User string
	// ID is the id of the feed, as your database stores it and never as the URL spells it.
	ID ID
	// Version resets the devices when it changes, after your database has lost commits or if a user may see other rows.
	Version string
	// Data is for ToJSON, for example the user's role.
	Data any
}

// EndpointOptions are the options of [Feed.Endpoint]. Both are required.
type EndpointOptions[ID FeedID, Row any] struct {
	// Authorize checks the request's credentials, and returns nil without an error to refuse it. It runs again before
	// rows are sent and at each heartbeat, so it must ask your database each time. The request's context ends after the
	// feed's Timeout.
	Authorize func(*http.Request) (*Access[ID], error)
	// ToJSON returns the value that the device gets for a row, or a tombstone if this user must not see it. Give 64-bit
	// numbers the tag `json:",string"`.
	ToJSON func(Row, *Access[ID]) any
}

// Endpoint returns the handler from which devices sync, by long polls or as server-sent events. It replaces the
// server's WriteTimeout with 30 s for each page. Its failures go to the feed's OnError, and never to a device. Like
// [http.Handle], it panics if an option is nil.
func (f *Feed[ID, Row]) Endpoint(options EndpointOptions[ID, Row]) http.Handler {
	if options.Authorize == nil || options.ToJSON == nil {
		panic(invalid("an endpoint needs Authorize and ToJSON, got nil"))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		e := exchange[ID, Row]{EndpointOptions: options, feed: f, w: w, r: r, control: http.NewResponseController(w)}
		e.serve()
	})
}

// exchange answers one request of a device.
type exchange[ID FeedID, Row any] struct {
	EndpointOptions[ID, Row]
	feed    *Feed[ID, Row]
	w       http.ResponseWriter
	r       *http.Request
	control *http.ResponseController

	access                    *Access[ID]
	resume                    string
	wait                      time.Duration
	startsAtPresent, isStream bool
}

type devicePage struct {
	Rows   []any  `json:"rows"`
	Resume string `json:"resume"`
	More   bool   `json:"more"`
	Reset  bool   `json:"reset"`
}

func (e *exchange[ID, Row]) serve() {
	e.limitWrites(time.Time{})
	header := e.w.Header()
	header.Set("Cache-Control", "no-store")
	header.Set("Content-Type", "application/json")
	if e.r.Method != http.MethodGet {
		header.Set("Allow", http.MethodGet)
		e.refuse(http.StatusMethodNotAllowed, "the method must be GET")
		return
	}
	if rule := e.parseQuery(); rule != "" {
		e.refuse(http.StatusBadRequest, rule)
		return
	}
	var err error
	switch e.access, err = e.authorize(); {
	case err == nil && e.access == nil:
		e.refuse(http.StatusForbidden, "this request may not sync")
	case e.isStream:
		e.stream(err)
	case err != nil:
		e.fail(err)
	default:
		if page, _, err := e.poll(); err != nil {
			e.fail(err)
		} else {
			e.send(page)
		}
	}
}

// parseQuery returns the rule that the request breaks, or "".
func (e *exchange[ID, Row]) parseQuery() string {
	query := e.r.URL.Query()
	// An EventSource reconnects to its first URL, so the header is newer.
	e.resume = cmp.Or(e.r.Header.Get("Last-Event-ID"), query.Get("resume"))
	e.isStream = strings.Contains(e.r.Header.Get("Accept"), "text/event-stream")
	e.startsAtPresent = query.Has("start")
	seconds, err := strconv.ParseUint(query.Get("wait"), 10, 8)
	switch {
	case len(e.resume) > resumeLengthMax:
		return fmt.Sprintf("resume must have at most %d characters", resumeLengthMax)
	case query.Has("wait") && (err != nil || seconds > waitMaxSeconds):
		return fmt.Sprintf("wait must be 0 to %d whole seconds", waitMaxSeconds)
	case e.startsAtPresent && query.Get("start") != "present":
		return "start must be present, or be left out"
	case e.isStream:
		e.wait = heartbeatEvery
	case query.Has("wait"):
		e.wait = time.Duration(seconds) * time.Second
	default:
		e.wait = waitDefaultSeconds * time.Second
	}
	return ""
}

func (e *exchange[ID, Row]) authorize() (access *Access[ID], err error) {
	limited, cancel := context.WithTimeout(e.r.Context(), e.feed.options.Timeout)
	defer cancel()
	ctx, end := context.WithCancelCause(limited)
	err = e.feed.serve(end, func() (err error) {
		access, err = e.Authorize(e.r.WithContext(ctx))
		return err
	})
	if err == nil && access != nil && access.User == "" {
		err = invalid("Authorize must return nil or an Access with a User, got an empty User")
	}
	if err != nil {
		return nil, err
	}
	return access, nil
}

// stream reports failures as events, because an EventSource gives up after any status but 200.
func (e *exchange[ID, Row]) stream(err error) {
	header := e.w.Header()
	header.Set("Content-Type", "text/event-stream")
	// These keep nginx and compression middleware from holding events back.
	header.Set("X-Accel-Buffering", "no")
	header.Set("Cache-Control", "no-store, no-transform")
	for event := streamOpening; e.send(event); {
		page, isNews := "", false
		if err == nil {
			page, isNews, err = e.poll()
		}
		switch {
		case err != nil:
			e.send(fmt.Sprintf("event: failure\ndata: {\"status\":%d}\n\n", e.noteFailure(err)))
			return
		case isNews:
			event = "id: " + e.resume + "\ndata: " + page + "\n\n"
		default:
			event = "event: ping\ndata: {}\n\n"
		}
	}
}

// poll returns the next page as JSON, and whether the device needs it. It moves e.resume.
func (e *exchange[ID, Row]) poll() (text string, isNews bool, err error) {
	suffix := suffixOf(e.access)
	page, isReset, err := e.read(suffix)
	if err != nil {
		return "", false, err
	}
	access := e.access
	if len(page.Rows) > 0 || e.isStream {
		if access, err = e.authorize(); err != nil || access == nil || suffixOf(access) != suffix {
			return "", false, cmp.Or(err, errAccessChanged)
		}
	}
	sent := devicePage{make([]any, len(page.Rows)), page.Resume + suffix, page.More, isReset}
	for at, row := range page.Rows {
		sent.Rows[at] = e.ToJSON(row, access)
	}
	encoded, err := json.Marshal(sent)
	if err != nil {
		return "", false, invalid("the result of ToJSON must fit into JSON: %v", err)
	}
	isNews = isReset || len(page.Rows) > 0 || sent.Resume != e.resume
	e.resume = sent.Resume
	return string(encoded), isNews, nil
}

func (e *exchange[ID, Row]) read(suffix string) (page Page[Row], isReset bool, err error) {
	ctx, id := e.r.Context(), e.access.ID
	if resume, isOwn := strings.CutSuffix(e.resume, suffix); isOwn {
		if page, err = e.feed.Sync(ctx, id, resume, e.wait); Argument(err) != "cursor" {
			return page, false, err
		}
	}
	if e.startsAtPresent {
		resume, err := e.feed.Present(ctx, id)
		return Page[Row]{Resume: resume}, true, err
	}
	page, err = e.feed.Sync(ctx, id, 0, 0)
	return page, true, err
}

// suffixOf returns the end of a resume, which binds it to a user, an id and a version.
func suffixOf[ID FeedID](access *Access[ID]) string {
	named := access.User + "\x00" + string(bytesOfID(reflect.ValueOf(access.ID))) + "\x00" + access.Version
	return fmt.Sprintf("~u%08x", crc32.ChecksumIEEE([]byte(named)))
}

// noteFailure returns 500 for a mistake of the application, and 503 for what may pass by itself.
func (e *exchange[ID, Row]) noteFailure(err error) int {
	switch {
	case errors.Is(err, errAccessChanged) || errors.Is(err, ErrClosed) || e.r.Context().Err() != nil:
	case e.access == nil:
		e.feed.warn("Authorize failed", err)
	default:
		key, _ := encodeID(reflect.ValueOf(e.access.ID))
		e.feed.report(e.access.ID, key, err)
	}
	if Code(err) == "INVALID_ARGUMENT" || Argument(err) == "id" {
		return http.StatusInternalServerError
	}
	return http.StatusServiceUnavailable
}

func (e *exchange[ID, Row]) fail(err error) {
	e.w.Header().Set("Retry-After", "1")
	e.refuse(e.noteFailure(err), "the sync failed, so try again")
}

func (e *exchange[ID, Row]) refuse(status int, rule string) {
	e.w.WriteHeader(status)
	e.send(`{"error":"` + rule + `"}`)
}

// send returns false if the device has gone or does not read.
func (e *exchange[ID, Row]) send(text string) bool {
	e.limitWrites(time.Now().Add(stallMax))
	shortened := make(chan struct{})
	stop := context.AfterFunc(e.feed.open, func() {
		defer close(shortened)
		e.limitWrites(time.Now().Add(stallAtCloseMax))
	})
	_, err := io.WriteString(e.w, text)
	if err == nil && e.isStream {
		if err = e.control.Flush(); errors.Is(err, http.ErrNotSupported) {
			e.feed.warn("a stream needs a ResponseWriter with Flush or Unwrap", err)
		}
	}
	if !stop() {
		<-shortened
	}
	if err == nil && e.isStream {
		e.limitWrites(time.Time{}) // Under HTTP/2, a deadline also ends a stream that is not writing.
	}
	return err == nil
}

func (e *exchange[ID, Row]) limitWrites(deadline time.Time) {
	_ = e.control.SetWriteDeadline(deadline) // A recorder, or a wrapper without Unwrap, has no deadline.
}
