package seqsvr

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"sync/atomic"
	"time"
	"unicode/utf8"
)

const concurrencyMax = 1_000

// FeedID is a value of the table's counter column. Pass a UUID in the form in which the column stores it.
type FeedID interface {
	~string | ~[]byte | ~int | ~int32 | ~int64 | ~uint | ~uint32 | ~uint64
}

// FeedOptions describes a table to [NewFeed]. Only Read and Seq are required.
type FeedOptions[ID FeedID, Row any] struct {
	// Read returns the first limit rows of id whose numbers are above after, ordered by number, from the primary
	// database. Fewer rows mean the end, so NEVER cap limit or filter the result. It runs in the caller's goroutine.
	Read func(ctx context.Context, id ID, after int64, limit int) ([]Row, error)
	// Seq returns the number of a row.
	Seq func(Row) int64
	// RaiseMarks is for a table with the mark. It calls the try_raise procedure outside any transaction, and returns
	// its result. Callers share it, so ctx has none of their values.
	RaiseMarks func(ctx context.Context, batch string) (string, error)
	// Counter returns the counter that numbers the rows of id. The default is [Key], which needs a string.
	Counter func(id ID) Counter
	// PageSize is 1 to 10,000 rows, by default 500. A page has more only if they all share one number.
	PageSize int
	// InOrder turns early rows off. Rows then arrive once and in order, but wait for slower writers.
	InOrder bool
	// Concurrency is how many reads run at once: 1 to 1,000, by default 8. One id gets half. Raises add up to 3 calls.
	Concurrency int
	// Timeout is how long a callback may wait for its turn, and then the deadline of its ctx. The default is 10 s.
	Timeout time.Duration
	// OnError receives each failure that the feed retries. The default logs a warning, at most once a second.
	OnError func(id ID, err error)
}

// Feed sends devices the rows of a table in pages, and misses none. It is safe for concurrent use.
//
// A cursor is that of the device's last page, as a decimal string or an integer. A new device has 0 or "".
// Both methods return ErrCursorAhead if it is above the counter. They return the code INVALID_ARGUMENT for an invalid
// id or cursor, inside a [Transaction], if a callback's result breaks its rules, or if over 10,000 rows share a number.
type Feed[ID FeedID, Row any] struct {
	client  *Client
	options FeedOptions[ID, Row]
	turns   *turns
	marks   *marks
	isMuted atomic.Bool
}

// NewFeed returns the feed of one table. Share it, because it limits the queries of all its devices. It ends with the
// client. Invalid options give the code INVALID_ARGUMENT.
func NewFeed[ID FeedID, Row any](client *Client, options FeedOptions[ID, Row]) (*Feed[ID, Row], error) {
	options.PageSize = cmp.Or(options.PageSize, 500)
	options.Concurrency = cmp.Or(options.Concurrency, 8)
	options.Timeout = cmp.Or(options.Timeout, 10*time.Second)
	switch {
	case options.Read == nil || options.Seq == nil:
		return nil, invalid("a feed needs Read and Seq, got nil")
	case options.Counter == nil && reflect.TypeFor[ID]().Kind() != reflect.String:
		return nil, invalid("a feed needs Counter unless its ids are strings, got %v", reflect.TypeFor[ID]())
	case options.PageSize < 1 || options.PageSize > rowsPerNumberMax:
		return nil, invalid("PageSize must be 1 to %d, got %d", rowsPerNumberMax, options.PageSize)
	case options.Concurrency < 1 || options.Concurrency > concurrencyMax:
		return nil, invalid("Concurrency must be 1 to %d, got %d", concurrencyMax, options.Concurrency)
	case options.Timeout < time.Millisecond:
		return nil, invalid("Timeout must be at least 1ms, got %v", options.Timeout)
	case options.Counter == nil:
		options.Counter = func(id ID) Counter { return Key(reflect.ValueOf(id).String()) }
	}
	f := &Feed[ID, Row]{client: client, options: options, turns: newTurns(options.Concurrency, options.Timeout)}
	if options.RaiseMarks != nil {
		f.marks = newMarks(newRaises(client.follower.ctx, options.RaiseMarks, options.Timeout))
	}
	return f, nil
}

// Sync returns the next page for a device that polls. It waits up to wait for news, but early rows alone end the wait
// only after a second. It returns a callback's own error, or RESOURCE_EXHAUSTED if one could not start in time.
func (f *Feed[ID, Row]) Sync(ctx context.Context, id ID, cursor any, wait time.Duration) (Page[Row], error) {
	d, err := f.newDevice(ctx, id, cursor)
	if err != nil {
		return Page[Row]{}, err
	}
	defer d.end(nil)
	return d.sync(wait)
}

// Follow calls deliver whenever a connected device has new rows or a new cursor, and reads nothing while that runs.
// It outlasts outages of the database. It ends with the error of deliver, or like [Client.Follow].
func (f *Feed[ID, Row]) Follow(ctx context.Context, id ID, cursor any, deliver func(Page[Row]) error) error {
	d, err := f.newDevice(ctx, id, cursor)
	if err != nil {
		return err
	}
	defer d.end(nil)
	return d.follow(deliver)
}

func (f *Feed[ID, Row]) newDevice(ctx context.Context, id ID, cursor any) (*device[ID, Row], error) {
	key, idErr := encodeID(reflect.ValueOf(id))
	after, cursorErr := parseCursor(cursor)
	if err := cmp.Or(idErr, cursorErr); err != nil {
		return nil, err
	}
	if outer := scopesOf(ctx); outer.isJoined && len(outer.chain.open()) > 0 {
		return nil, invalid("a feed must not be read inside a transaction or scope, because an old snapshot can hide rows")
	}
	d := &device[ID, Row]{feed: f, id: id, key: key, counter: f.options.Counter(id), upTo: after, safe: after}
	d.paging = paging[Row]{size: f.options.PageSize, isEarly: !f.options.InOrder, seqOf: f.options.Seq, cursor: after}
	d.ctx, d.end = context.WithCancelCause(ctx)
	return d, nil
}

// report limits the log, because one outage may fail thousands of devices.
func (f *Feed[ID, Row]) report(id ID, err error) {
	if f.options.OnError != nil {
		f.options.OnError(id, err)
	} else if !f.isMuted.Swap(true) {
		time.AfterFunc(warnEvery, func() { f.isMuted.Store(false) })
		warn(fmt.Sprintf("the feed of %v is retrying", id), err)
	}
}

// encodeID returns an id as the JSON that the mark's procedure reads.
func encodeID(id reflect.Value) (string, error) {
	switch {
	case id.CanInt() || id.CanUint():
		return fmt.Sprintf(`"%d"`, id.Interface()), nil
	case id.Kind() == reflect.Slice:
		return fmt.Sprintf(`{"hex":"%x"}`, id.Bytes()), nil
	case !utf8.ValidString(id.String()):
		return "", invalid("an id that is a string must be UTF-8, got %.40q", id.String())
	}
	text, err := json.Marshal(id.String())
	return string(text), err
}

func parseCursor(cursor any) (int64, error) {
	text := cmp.Or(fmt.Sprint(cursor), "0")
	after, err := strconv.ParseUint(text, 10, 63)
	if err != nil || reflect.ValueOf(cursor).CanFloat() {
		return 0, invalid("a cursor must be a decimal string or an integer from 0 to 2^63-1, got %T %.40q", cursor, text)
	}
	return int64(after), nil
}
