package seqsvr

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// holdBack is how long a sync keeps an unmoved cursor, because the device would ask again immediately.
	holdBack = time.Second
	// While a waiting device gets nothing new behind a gap, it checks this often that a short result is the end.
	fullScanEvery = time.Second
	backoffMin    = 200 * time.Millisecond
	backoffMax    = 5 * time.Second
)

// deviceReader serves one call of Sync or Follow, or one id of SyncMany. It learns the stable number and the recent
// numbers, THEN raises the mark, and THEN reads.
type deviceReader[ID FeedID, Row any] struct {
	paging[Row]
	feed    *Feed[ID, Row]
	id      ID
	key     string
	counter Counter
	// start is what the device had when the call began.
	start position
	ctx   context.Context
	end   context.CancelCauseFunc
	// upTo is the stable number, and safe how far the mark lets the cursor go. Both begin at the first cursor.
	upTo, safe int64
	// purged is the highest purged number that the mark has reported.
	purged int64
	// latest is the highest number that the counter is known to have reached.
	latest int64
	// heard is the answer with the highest number.
	heard stability
	// hasHint is true if a row may have been committed since the last read began.
	hasHint bool
	// isDue is true if there has been news since the last raise began.
	isDue bool
	// mustRead makes a follow read without news: after a failure, or in case its rows are above the counter.
	mustRead bool
	// news has only the newest answer, so a slow device costs no memory.
	news chan stability
	// markChanged is nil unless the counter is busy.
	markChanged <-chan struct{}
	// gapDueAt is when to read again for a row that is missing at a recent number. It is zero without a gap.
	gapDueAt  time.Time
	scannedAt time.Time
}

func (d *deviceReader[ID, Row]) sync(wait time.Duration) (Page[Row], error) {
	startedAt := time.Now()
	if err := d.ask(); err != nil {
		return Page[Row]{}, err
	}
	page, err := d.poll(startedAt, wait)
	if pause := holdBack - time.Since(startedAt); page.More && !d.isProgress(page) && !sleep(d.ctx, pause) {
		return Page[Row]{}, context.Cause(d.ctx)
	}
	return page, err
}

func (d *deviceReader[ID, Row]) ask() error {
	reply := d.feed.owners.ask(d.ctx, d.counter, d.cursor)
	if reply.err == nil {
		d.hear(reply.stability)
	}
	return withArgument("id", reply.err)
}

func (d *deviceReader[ID, Row]) poll(startedAt time.Time, wait time.Duration) (Page[Row], error) {
	for {
		if err := d.raise(); err != nil {
			return Page[Row]{}, err
		}
		waited := time.Since(startedAt)
		if waited >= wait {
			return d.readUnlessIdle()
		}
		if isHeldBack := waited < holdBack; d.canMove() || (!isHeldBack && d.expectsEarlyRows()) {
			page, err := d.read(true)
			if err != nil || d.isProgress(page) || (len(page.Rows) > 0 && !isHeldBack) {
				return page, err
			}
			if len(page.Rows) > 0 { // The device does not get this page.
				d.restart(d.start)
				d.hasHint = true
			}
		}
		until := wait
		if d.expectsEarlyRows() {
			until = min(wait, holdBack)
		}
		if err := d.await(time.After(until - time.Since(startedAt))); err != nil {
			return Page[Row]{}, err
		}
	}
}

// isProgress reports whether the device would ask for something else after this page. One that passes plain cursors
// ignores Resume.
func (d *deviceReader[ID, Row]) isProgress(page Page[Row]) bool {
	return d.hasMoved() || (d.start.resume != "" && len(page.Rows) > 0 && page.Resume != d.start.resume)
}

// readUnlessIdle reads for a new device anyway, in case its rows are above the counter.
func (d *deviceReader[ID, Row]) readUnlessIdle() (Page[Row], error) {
	if d.start.cursor == 0 || !d.isIdle() || d.feed.samples.take(sampleEvery) {
		return d.read(false)
	}
	return d.pageOf([]Row{}, false), nil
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
	for wait := followIdleAfter; !d.mustRead; wait = sampleEvery {
		if err := d.await(time.After(wait)); err != nil || d.hasHint {
			return err
		}
		d.mustRead = d.feed.samples.take(sampleEvery)
	}
	return nil
}

// nextPage retries failed callbacks. Its page is empty if there is nothing to read.
func (d *deviceReader[ID, Row]) nextPage() (page Page[Row], err error) {
	for backoff := backoffMin; d.ctx.Err() == nil; backoff = min(2*backoff, backoffMax) {
		if err = d.raise(); err == nil && (d.safe > d.cursor || d.expectsEarlyRows() || d.hasRest || d.mustRead) {
			page, err = d.read(true)
		}
		if code := Code(err); err == nil || code == "INVALID_ARGUMENT" || code == "OUT_OF_RANGE" || code == "PROTOCOL" {
			return page, err
		}
		if d.mustRead = true; d.ctx.Err() == nil {
			d.feed.report(d.id, d.key, err)
		}
		sleep(d.ctx, rand.N(backoff))
	}
	return page, context.Cause(d.ctx)
}

// isIdle reports whether the counter stands at the first cursor, so that no row is above it.
func (d *deviceReader[ID, Row]) isIdle() bool { return d.latest == d.start.cursor }

// canMove reports whether the stable number and the mark are both above the first cursor.
func (d *deviceReader[ID, Row]) canMove() bool { return d.safe > d.start.cursor }

func (d *deviceReader[ID, Row]) hasMoved() bool { return d.cursor > d.start.cursor }

func (d *deviceReader[ID, Row]) expectsEarlyRows() bool { return d.hasHint && d.accepts(false) }

func (d *deviceReader[ID, Row]) isNextRecent() bool {
	hasNext := func(it recentRange) bool { return it.first-1 <= d.cursor && it.last > d.cursor }
	return slices.ContainsFunc(d.feed.gaps.recent(d.counter, d.heard), hasNext)
}

// await returns when the counter or its mark has changed, when a gap is due for another read, or at the deadline.
func (d *deviceReader[ID, Row]) await(deadline <-chan time.Time) error {
	if d.news == nil {
		d.news = make(chan stability, 1)
		go d.listen()
	}
	var gapDue <-chan time.Time
	if !d.gapDueAt.IsZero() {
		gapDue = time.After(time.Until(d.gapDueAt))
	}
	for !d.isDue {
		select {
		case next := <-d.news:
			d.hear(next)
			continue
		case <-d.markChanged:
		case <-gapDue:
		case <-deadline:
		case <-d.ctx.Done():
		}
		break
	}
	return context.Cause(d.ctx)
}

func (d *deviceReader[ID, Row]) listen() {
	terms := followTerms{prefix: recentChannel, isEarly: !d.feed.options.InOrder}
	err := d.feed.client.follow(d.ctx, d.counter, d.start.cursor, terms, func(_ Range, next stability) error {
		select {
		case <-d.news:
		default:
		}
		d.news <- next
		return nil
	})
	d.end(withArgument("id", err))
}

// hear takes an answer. The first one of a subscription mostly repeats that with which a sync began.
func (d *deviceReader[ID, Row]) hear(next stability) {
	if next.upTo > d.upTo || (d.isEarly && next.latest > d.upTo) {
		d.hasHint, d.isDue = true, true
	}
	d.upTo, d.latest = max(d.upTo, next.upTo), max(d.latest, next.upTo, next.latest)
	if next.latest >= d.heard.latest {
		d.heard = next
	}
}

// catchUp hears the answer that has arrived meanwhile, if there is one.
func (d *deviceReader[ID, Row]) catchUp() {
	select {
	case next := <-d.news:
		d.hear(next)
	default:
	}
}

// raise never passes on the device's own cursor, which could lock timely writers out.
func (d *deviceReader[ID, Row]) raise() error {
	d.catchUp()
	if d.isDue = false; d.upTo <= d.safe {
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
	report := func(err error) { d.feed.report(d.id, d.key, err) }
	answer, changed, err := d.feed.marks.await(d.ctx, queued, d.upTo, report)
	d.safe, d.purged, d.markChanged = max(d.safe, answer.mark), max(d.purged, answer.purged), changed
	return d.naming(err)
}

// naming adds the id to the errors of the feed's own rules and limits. A database's error passes unchanged.
func (d *deviceReader[ID, Row]) naming(err error) error {
	code := Code(err)
	if d.ctx.Err() != nil || (code != "INVALID_ARGUMENT" && code != "RESOURCE_EXHAUSTED" && code != "TIMEOUT") {
		return err
	}
	return fmt.Errorf("%w (in the feed of %s)", err, showID(d.key))
}

// read returns the next page. isWaiting says that the caller will read again if that has nothing new.
func (d *deviceReader[ID, Row]) read(isWaiting bool) (page Page[Row], err error) {
	d.hasHint, d.mustRead = false, false
	var found *scan[Row]
	var skipped skip
	for isCut := false; !isCut; {
		skipped = d.currentSkip()
		if found, err = d.scan(max(d.cursor, skipped.upTo), isWaiting); err == nil && len(found.groups) > 0 {
			err = d.requireAllocated(found.after())
		}
		if err == nil {
			err = d.requireNoMissedPurge(found)
		}
		if err == nil {
			page, isCut, err = d.cut(found, d.skipUntil(found, skipped))
		}
		if err != nil {
			return Page[Row]{}, d.naming(err)
		}
	}
	hasNextRow := len(found.groups) > 0 && found.groups[0].seq == found.cursor+1
	if d.cursor > found.cursor && d.feed.gaps.notePassed(d.counter, found.cursor, hasNextRow) {
		d.feed.client.delays.noteGaps(d.key, hasNextRow)
	}
	d.noteGap(found, skipped)
	return page, nil
}

// requireNoMissedPurge asks the mark again, because a purge between the raise and the read would otherwise go unseen.
func (d *deviceReader[ID, Row]) requireNoMissedPurge(found *scan[Row]) error {
	if d.feed.marks == nil {
		return nil
	}
	named := namedAt(d.heard, time.Now())
	if d.mayPassPurge(found, len(named) > 0 && named[0].first-1 <= d.cursor) {
		purged, err := d.feed.marks.purgedOf(d.ctx, d.key)
		if err != nil {
			return err
		}
		d.purged = max(d.purged, purged)
	}
	if d.hasMissedPurge(d.purged, d.safe) {
		const text = "the rows of %s were purged up to number %d, but the cursor is %d"
		return restartError(fmt.Sprintf(text, showID(d.key), d.purged, d.cursor))
	}
	return nil
}

func (d *deviceReader[ID, Row]) skipUntil(found *scan[Row], skipped skip) time.Time {
	if gap, hasGap := found.gap(); hasGap && skipped.upTo == 0 {
		return skipEnd(gap, d.heard.ranges)
	}
	return skipped.until
}

// noteGap sets the time of the next read for a missing row. A read that has skipped rows has seen only the newest gaps.
func (d *deviceReader[ID, Row]) noteGap(found *scan[Row], skipped skip) {
	d.gapDueAt = skipped.until
	// The numbers beyond a full page are missing only because they were not read.
	if gap, hasGap := found.gap(); hasGap && (skipped.upTo > 0 || gap.first == d.cursor+1) {
		gap.first = d.cursor + 1
		if dueAt := d.feed.gaps.note(d.counter, gap, d.heard); skipped.upTo == 0 || dueAt.Before(skipped.until) {
			d.gapDueAt = dueAt
		}
	}
}

func (d *deviceReader[ID, Row]) scan(after int64, isWaiting bool) (*scan[Row], error) {
	found := &scan[Row]{
		cursor: after, limit: d.limit(), safe: d.safe, recent: d.feed.gaps.recent(d.counter, d.heard),
		latest: d.latest, seqOf: d.feed.options.Seq,
	}
	for {
		result, err := d.feed.read(d.ctx, d.id, rowsRequest{d.key, found.after(), found.limit})
		if err != nil {
			return nil, err
		}
		if isComplete, err := found.add(result); isComplete || err != nil {
			d.scannedAt = time.Now()
			return found, err
		}
		maySkip := isWaiting && time.Since(d.scannedAt) < fullScanEvery
		if maySkip && found.passed() < found.safe && d.findsNothingNew(found) {
			return found, nil
		}
	}
}

// requireAllocated fails for a row above its counter. The row may be newer than the last answer, so its number is sent
// as a cursor, which only the owner's STRICT answer rejects.
func (d *deviceReader[ID, Row]) requireAllocated(seq int64) error {
	if d.catchUp(); seq <= d.latest {
		return nil
	}
	reply := d.feed.owners.ask(d.ctx, d.counter, seq)
	if errors.Is(reply.err, ErrCursorAhead) {
		return rowAboveError(d.key, d.counter, seq)
	}
	if reply.err == nil {
		d.latest = max(seq, reply.latest) // reply.upTo may be only that cursor, and is then NOT stable.
	}
	return reply.err
}
