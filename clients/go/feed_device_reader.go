package seqsvr

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// holdBack is how long a waiting sync keeps an unmoved cursor, because the device would ask again immediately.
	holdBack   = time.Second
	backoffMin = 200 * time.Millisecond
	backoffMax = 5 * time.Second
)

// deviceReader serves one call of Sync or Follow, or one id of SyncMany. It learns the stable number, THEN raises the
// mark, and THEN reads.
type deviceReader[ID FeedID, Row any] struct {
	paging[Row]
	feed    *Feed[ID, Row]
	id      ID
	key     string
	counter Counter
	ctx     context.Context
	end     context.CancelCauseFunc
	// upTo is the stable number, and safe how far the mark lets the cursor go. Both begin at the first cursor.
	upTo, safe int64
	// latest is the counter's highest number, as far as this device has heard.
	latest int64
	// hasHint is true if a row may have been committed since the last read began.
	hasHint bool
	// isSample is true if a follow must read once without news, in case its rows are above the counter.
	isSample bool
	// news has only the newest range, so a slow device costs no memory.
	news chan Range
	// markChanged is nil unless the counter is busy.
	markChanged <-chan struct{}
}

func (d *deviceReader[ID, Row]) sync(wait time.Duration) (page Page[Row], err error) {
	startedAt := time.Now()
	d.upTo, d.latest, err = d.feed.owners.ask(d.ctx, d.counter, d.cursor)
	for err = withArgument("id", err); err == nil; {
		if err = d.raise(); err != nil {
			break
		}
		waited := time.Since(startedAt)
		isOver := d.safe > d.cursor || waited >= wait
		// A new device reads anyway, in case its rows are above the counter.
		if isOver && d.cursor > 0 && d.isIdle() && !d.feed.check.samples.take(sampleEvery) {
			return Page[Row]{Rows: []Row{}, Cursor: fmt.Sprint(d.cursor)}, nil
		}
		if isOver || (waited >= holdBack && d.expectsEarlyRows()) {
			if page, err = d.read(); err != nil || isOver || len(page.Rows) > 0 {
				break
			}
		}
		until := wait
		if d.expectsEarlyRows() {
			until = min(wait, holdBack)
		}
		err = d.await(time.After(until - time.Since(startedAt)))
	}
	return page, err
}

func (d *deviceReader[ID, Row]) follow(deliver func(Page[Row]) error) error {
	err := d.awaitNewsOrSample()
	for err == nil {
		after := d.cursor
		var page Page[Row]
		if page, err = d.nextPage(); err == nil && (len(page.Rows) > 0 || d.cursor > after) {
			err = deliver(page)
		}
		if err == nil && !d.hasRest {
			err = d.await(nil)
		}
	}
	return err
}

// awaitNewsOrSample competes for the feed's samples until this follow gets one, or has news and so reads anyway.
func (d *deviceReader[ID, Row]) awaitNewsOrSample() error {
	for wait := followIdleAfter; !d.isSample; wait = sampleEvery {
		if err := d.await(time.After(wait)); err != nil || d.hasHint {
			return err
		}
		d.isSample = d.feed.check.samples.take(sampleEvery)
	}
	return nil
}

// nextPage retries failed callbacks. Its page is empty if there is nothing to read.
func (d *deviceReader[ID, Row]) nextPage() (page Page[Row], err error) {
	for backoff := backoffMin; d.ctx.Err() == nil; backoff = min(2*backoff, backoffMax) {
		if err = d.raise(); err == nil && (d.safe > d.cursor || d.expectsEarlyRows() || d.hasRest || d.isSample) {
			page, err = d.read()
		}
		if err == nil || Code(err) == "INVALID_ARGUMENT" {
			return page, err
		}
		if d.ctx.Err() == nil {
			d.feed.report(d.id, err)
		}
		sleep(d.ctx, rand.N(backoff))
	}
	return page, context.Cause(d.ctx)
}

// isIdle reports whether the counter stands at the cursor, so that no row is above it.
func (d *deviceReader[ID, Row]) isIdle() bool { return d.latest == d.cursor }

func (d *deviceReader[ID, Row]) expectsEarlyRows() bool { return d.hasHint && d.acceptsEarlyRows() }

// await returns when the counter or its mark has changed, or at the deadline.
func (d *deviceReader[ID, Row]) await(deadline <-chan time.Time) error {
	if d.news == nil {
		d.news = make(chan Range, 1)
		go d.listen(d.cursor)
	}
	select {
	case next := <-d.news:
		d.upTo, d.latest, d.hasHint = max(d.upTo, next.UpTo), max(d.latest, next.ShowUpTo), true
	case <-d.markChanged:
	case <-deadline:
	case <-d.ctx.Done():
	}
	return context.Cause(d.ctx)
}

func (d *deviceReader[ID, Row]) listen(cursor int64) {
	err := d.feed.client.follow(d.ctx, d.counter, cursor, d.isEarly, func(next Range) error {
		select {
		case <-d.news:
		default:
		}
		d.news <- next
		return nil
	})
	d.end(withArgument("id", err))
}

// raise never passes on the device's own cursor, which could lock timely writers out.
func (d *deviceReader[ID, Row]) raise() error {
	if d.upTo <= d.safe {
		return nil
	}
	return d.awaitRaise(d.feed.marks.queue(map[string]int64{d.key: d.upTo})[d.key])
}

// awaitRaise learns how far the cursor may go. queued is nil if the feed has no mark.
func (d *deviceReader[ID, Row]) awaitRaise(queued *raise) error {
	if queued == nil {
		d.safe = d.upTo
		return nil
	}
	mark, changed, err := d.feed.marks.await(d.ctx, queued, d.upTo, func(err error) { d.feed.report(d.id, err) })
	d.safe, d.markChanged = max(d.safe, mark), changed
	return err
}

func (d *deviceReader[ID, Row]) read() (Page[Row], error) {
	page, err := d.page(d.safe, d.scan)
	d.hasHint, d.isSample = err != nil, false
	return page, err
}

// scan collects at least limit rows, or all up to safe. A store may cut its answers by size, so a short result is the
// end only if it is empty or has reached safe. A further read adds no row above safe, which may be an edit of a
// collected one. leftOut is the first number whose rows may be missing, or 0 at the end of the table.
func (d *deviceReader[ID, Row]) scan(limit int) (rows []Row, leftOut int64, err error) {
	after := d.cursor
	isSame := func(one, other Row) bool { return d.seqOf(one) == d.seqOf(other) }
	isUnsafe := func(row Row) bool { return d.seqOf(row) > d.safe }
	for lastAt := 0; len(rows) == 0 || (len(rows) < limit && after < d.safe); {
		result, err := d.feed.read(d.ctx, d.id, rowsRequest{d.key, after, limit})
		if err != nil {
			return nil, 0, err
		}
		if len(result) == 0 {
			break
		}
		if slices.EqualFunc(result, rows[lastAt:], isSame) {
			d.feed.warn(fmt.Sprintf("a read of %v above %d repeated its rows", d.id, after), "Read must use after")
			break
		}
		if err = d.check(result, after, limit); err != nil {
			return nil, 0, err
		}
		if at := slices.IndexFunc(result, isUnsafe); at >= 0 && len(rows) > 0 {
			return append(rows, result[:at]...), d.seqOf(result[at]), nil
		}
		lastAt, rows, after = len(rows), append(rows, result...), d.seqOf(result[len(result)-1])
	}
	if len(rows) > 0 && after > d.latest {
		d.feed.check.confirm(d.ctx, d.id, d.counter, after)
	}
	if len(rows) >= limit {
		leftOut = after // The limit may have split the last number.
	}
	return rows, leftOut, nil
}
