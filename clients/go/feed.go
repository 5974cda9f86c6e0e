package seqsvr

import (
	"cmp"
	"context"
	"encoding/json/jsontext"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"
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
	// Read returns the first limit rows of id whose numbers are above after, ordered by number. It may return fewer,
	// but must not split the rows of one number. An empty result MUST mean that no rows remain. It runs in the caller's
	// goroutine, unless the feed is Shared.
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
	// Timeout is how long a callback may wait for a free slot, and then the deadline of its ctx, at which it gives the
	// slot up. The default is 10 s.
	Timeout time.Duration
	// OnError receives each failure that the feed retries. The default logs a warning, at most once a second.
	OnError func(id ID, err error)
	// Shared declares that a read does not depend on who asks, so NEVER set it under row-level security. Devices that
	// wait for the same rows then share one call of Read, whose ctx has none of their values.
	Shared bool
	// TrustSettles lets a cursor pass a settled number although its row is missing. That spares a feed that filters most
	// rows, or that has edits and is InOrder, a wait of about 12 s at each gap. Rows are then LOST unless every write is
	// visible to Read when it is settled, which rules out replicas and transactions that seqsvr does not know.
	TrustSettles bool
}

// Feed sends devices the rows of a table in pages, and misses none. It is safe for concurrent use.
//
// A cursor is the Resume of the device's last page. A new device has 0 or "". A feed that is InOrder also takes any
// other number, as a string or an integer. For the others, see [ResumeAt].
//
// Sync and Follow return ErrCursorAhead if the device must discard its rows and start again: its cursor is above the
// counter, belongs to another id, or is behind a purge. They return the code INVALID_ARGUMENT for an
// invalid id or cursor, inside a [Transaction], if a callback's result breaks its rules, or if over 10,000 rows share a
// number. [Argument] tells a device's mistakes from the others. A row above its counter fails the read with
// UNAVAILABLE, which Follow retries.
type Feed[ID FeedID, Row any] struct {
	client  *Client
	options FeedOptions[ID, Row]
	reads   *callbackQueue
	marks   *marks
	shared  *sharedReads[Row]
	owners  owners
	// gaps is nil if the feed trusts settles.
	gaps              *gaps
	samples, warnings pace
	// open ends at Close. It does not descend from the client's context, which would then keep every feed.
	open  context.Context
	close context.CancelCauseFunc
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
	reads := newCallbackQueue(options.Concurrency, options.Timeout, client.delays)
	f := &Feed[ID, Row]{client: client, options: options, reads: reads}
	f.owners.client = client
	f.open, f.close = context.WithCancelCause(context.Background())
	if !options.TrustSettles {
		f.gaps = &gaps{counters: map[Counter]*counterGaps{}}
	}
	if options.Shared {
		f.shared = &sharedReads[Row]{queue: f.reads, waiting: map[rowsRequest]*sharedRead[Row]{}}
	}
	if options.RaiseMarks != nil {
		f.marks = newMarks(newRaises(client.follower.ctx, f.raiseWhileOpen, options.Timeout), client.delays)
	}
	return f, nil
}

// Sync returns the next page for a device that polls, without a query if the counter has not moved. It waits 0 to 10
// minutes for news, but rows behind a slow writer end the wait only after a second. A page that has More but brings the
// device no further also takes a second. Sync returns a callback's own error, TIMEOUT if a shared read has overrun, or
// RESOURCE_EXHAUSTED if a callback could not start in time or too many have never returned.
func (f *Feed[ID, Row]) Sync(ctx context.Context, id ID, cursor any, wait time.Duration) (Page[Row], error) {
	if err := checkWait(wait); err != nil {
		return Page[Row]{}, err
	}
	d, err := f.newDeviceReader(ctx, id, cursor)
	if err != nil {
		return Page[Row]{}, err
	}
	var page Page[Row]
	err = f.serve(d.end, func() (err error) {
		page, err = d.sync(wait)
		return err
	})
	return page, err
}

// SyncMany does Sync without a wait for up to 10,000 ids, such as maps.All(cursors), and makes no query for a counter
// that has not moved. It starts no further read once it has PageSize rows or has read 100 ids, so call it again while
// More is true.
//
// Ids fail individually. The whole call returns the code INVALID_ARGUMENT for too many ids or inside a [Transaction],
// ErrClosed, the cause of ctx, or the error of [Client.Stable] if that call would fail for every id.
func (f *Feed[ID, Row]) SyncMany(ctx context.Context, cursors iter.Seq2[ID, string]) (SyncManyResult[ID, Row], error) {
	if cursors == nil {
		return SyncManyResult[ID, Row]{}, invalid("SyncMany needs cursors, got nil")
	}
	if err := checkCaller(ctx); err != nil {
		return SyncManyResult[ID, Row]{}, err
	}
	ctx, end := context.WithCancelCause(ctx)
	poll := batchPoll[ID, Row]{feed: f, ctx: ctx}
	if err := f.serve(end, func() error { return poll.run(cursors) }); err != nil {
		return SyncManyResult[ID, Row]{}, err
	}
	return poll.result, nil
}

// Follow calls deliver whenever a connected device has new rows or a new cursor, and reads nothing while that runs.
// It outlasts outages of the database. It ends with the error of deliver, or like [Client.Follow].
func (f *Feed[ID, Row]) Follow(ctx context.Context, id ID, cursor any, deliver func(Page[Row]) error) error {
	d, err := f.newDeviceReader(ctx, id, cursor)
	if err != nil {
		return err
	}
	return f.serve(d.end, func() error { return d.follow(deliver) })
}

// Close ends all running and later calls of the feed with ErrClosed. The client's writes go on.
func (f *Feed[ID, Row]) Close() { f.close(ErrClosed) }

// serve runs a call that Close can end, whatever it is waiting for.
func (f *Feed[ID, Row]) serve(end context.CancelCauseFunc, call func() error) error {
	defer end(nil)
	defer context.AfterFunc(f.open, func() { end(ErrClosed) })()
	err := f.open.Err()
	if err == nil {
		err = call()
	}
	if err != nil && f.open.Err() != nil {
		return ErrClosed
	}
	return err
}

func (f *Feed[ID, Row]) read(ctx context.Context, id ID, request rowsRequest) (rows []Row, err error) {
	call := func(ctx context.Context) ([]Row, error) {
		rows, err := f.options.Read(ctx, id, request.after, request.limit)
		return slices.Clone(rows), err // The read that gets this slot next may reuse the slice.
	}
	if f.shared != nil {
		return f.shared.read(ctx, request, call)
	}
	err = f.reads.run(ctx, request.key, func(ctx context.Context) error {
		// The caller gets the callback's own error, if any, so only the log can name the remedy.
		advise := func() { f.warn("the feed of "+showID(request.key)+" waits", timedOut("Read", f.options.Timeout)) }
		defer time.AfterFunc(f.options.Timeout, advise).Stop()
		rows, err = call(ctx)
		return err
	})
	return rows, err
}

func (f *Feed[ID, Row]) raiseWhileOpen(ctx context.Context, batch string) (string, error) {
	if f.open.Err() != nil {
		return "", ErrClosed
	}
	return f.options.RaiseMarks(ctx, batch)
}

func (f *Feed[ID, Row]) newDeviceReader(ctx context.Context, id ID, cursor any) (*deviceReader[ID, Row], error) {
	id = cloneID(id)
	key, idErr := encodeID(reflect.ValueOf(id))
	checksum := checksumOf(reflect.ValueOf(id))
	start, cursorErr := parseDevicePosition(cursor, checksum, !f.options.InOrder)
	start.checksum = checksum
	if err := cmp.Or(withArgument("id", idErr), withArgument("cursor", cursorErr)); err != nil {
		return nil, err
	}
	if err := checkCaller(ctx); err != nil {
		return nil, err
	}
	d := &deviceReader[ID, Row]{feed: f, id: id, key: key, counter: f.options.Counter(id), start: start}
	if err := f.client.checkSpelling(d.counter); err != nil {
		return nil, withArgument("id", err)
	}
	d.upTo, d.safe, d.size, d.isEarly = start.cursor, start.cursor, f.options.PageSize, !f.options.InOrder
	d.restart(start)
	d.ctx, d.end = context.WithCancelCause(ctx)
	return d, nil
}

func checkCaller(ctx context.Context) error {
	if len(scopesOf(ctx).joined()) > 0 {
		return invalid("a feed must not be read inside a transaction or scope, because an old snapshot can hide rows")
	}
	return nil
}

func (f *Feed[ID, Row]) report(id ID, key string, err error) {
	if f.open.Err() != nil {
		return
	}
	if f.options.OnError != nil {
		f.options.OnError(id, err)
	} else {
		f.warn("the feed of "+showID(key)+" is retrying", err)
	}
}

// warn limits the log, because one outage may fail thousands of devices.
func (f *Feed[ID, Row]) warn(what string, cause any) {
	if f.warnings.take(warnEvery) {
		warn(what, cause)
	}
}

// cloneID lets a caller reuse its buffer, although a shared read or a raise outlasts it. Some web frameworks also
// return strings that point into such a buffer.
func cloneID[ID FeedID](id ID) ID {
	switch value := reflect.ValueOf(&id).Elem(); value.Kind() {
	case reflect.Slice:
		value.SetBytes(slices.Clone(value.Bytes()))
	case reflect.String:
		value.SetString(strings.Clone(value.String()))
	}
	return id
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
	text, err := jsontext.AppendQuote(make([]byte, 0, 2+id.Len()), id.String())
	return string(text), err
}
