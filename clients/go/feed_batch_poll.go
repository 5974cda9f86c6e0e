package seqsvr

import (
	"cmp"
	"context"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

const (
	syncIDsMax = 10_000
	// readIDsMax limits the ids that one call reads, apart from those that it finds behind a gap. It also raises this
	// many marks at a time, and gives up after as many failed raises.
	readIDsMax = 100
	// No read starts once the reads have taken readTimeoutsMax of the feed's timeouts, as when the database hangs.
	readTimeoutsMax = 3
)

// SyncManyResult is what [Feed.SyncMany] returns. It is ready for encoding/json.
type SyncManyResult[ID FeedID, Row any] struct {
	// Pages has a page for each id with rows or a new cursor, in no particular order. All other ids keep their cursors.
	Pages  []IDPage[ID, Row] `json:"pages"`
	Errors []IDFailure[ID]   `json:"errors"`
	// More tells the device to save the pages, and to ask again immediately with all its ids.
	More bool `json:"more"`
	// Partial is true if rows or ids were left out, also when asking again immediately would bring nothing new.
	Partial bool `json:"partial"`
}

// IDPage is the page of one id. Its More is true only if its cursor has moved.
type IDPage[ID FeedID, Row any] struct {
	ID ID `json:"id"`
	Page[Row]
}

// IDFailure says why one id got no page.
type IDFailure[ID FeedID] struct {
	ID ID `json:"id"`
	// Code is the [Code] of Err, or "UNAVAILABLE" if that has none.
	Code string `json:"code"`
	// Argument is "id" or "cursor" if the device has sent a wrong one.
	Argument string `json:"argument,omitempty"`
	// Err is what Sync would have returned. JSON leaves it out, so that no device sees a database's message.
	Err error `json:"-"`
}

type idCursor[ID FeedID] struct {
	id     ID
	cursor string
}

// batchPoll serves one call of SyncMany. It takes each id through the steps of Sync, and decides which ids are read.
type batchPoll[ID FeedID, Row any] struct {
	feed   *Feed[ID, Row]
	ctx    context.Context
	result SyncManyResult[ID, Row]
	// The cursors of the movable readers can move, now that their marks are raised. Those of the uncertain ones move
	// only if a read finds the row of a recent number.
	movable, uncertain, unmoved []*deviceReader[ID, Row]
	failedRaiseCount            int
}

func (b *batchPoll[ID, Row]) run(cursors iter.Seq2[ID, string]) error {
	b.result.Pages, b.result.Errors = []IDPage[ID, Row]{}, []IDFailure[ID]{}
	var all []idCursor[ID]
	for id, cursor := range cursors {
		if len(all) == syncIDsMax {
			return withArgument("cursor", invalid("SyncMany takes at most %d cursors, got more", syncIDsMax))
		}
		all = append(all, idCursor[ID]{cloneID(id), cursor})
	}
	// With a fixed start, busy ids at the front would fill every call.
	start := rand.N(max(1, len(all)))
	hasUnasked, err := b.askAndRaise(slices.Concat(all[start:], all[:start]))
	if err != nil {
		return err
	}
	selected := b.choose()
	b.result.Partial = b.read(selected) || hasUnasked
	b.result.More = b.result.Partial && slices.ContainsFunc(selected, (*deviceReader[ID, Row]).hasMoved)
	return context.Cause(b.ctx)
}

// askAndRaise asks for stable numbers and raises marks, until the call has enough ids to read. It reports whether it
// skipped an id that may have news.
func (b *batchPoll[ID, Row]) askAndRaise(cursors []idCursor[ID]) (hasRest bool, err error) {
	for group := range slices.Chunk(cursors, questionsMax) {
		if b.hasEnough() {
			return true, nil
		}
		withNews, outage := b.ask(group)
		if outage != nil && len(b.movable)+len(b.uncertain) == 0 {
			return false, outage
		}
		if outage != nil {
			return true, nil // Further questions would wait as long.
		}
		for batch := range slices.Chunk(withNews, readIDsMax) {
			if b.hasEnough() {
				return true, nil
			}
			b.raise(batch)
		}
	}
	return false, nil
}

// choose returns the readers that are worth a query, beginning with those whose cursors can move.
func (b *batchPoll[ID, Row]) choose() []*deviceReader[ID, Row] {
	selected := slices.Concat(b.movable, b.uncertain)
	for _, d := range b.unmoved {
		if d.canMove() || (d.isEarly && !d.isIdle()) {
			selected = append(selected, d)
		}
	}
	at := slices.IndexFunc(b.unmoved, (*deviceReader[ID, Row]).isIdle)
	if len(selected) == 0 && at >= 0 && b.feed.samples.take(sampleEvery) {
		return b.unmoved[at : at+1]
	}
	return selected
}

func (b *batchPoll[ID, Row]) hasEnough() bool {
	return len(b.movable)+b.failedRaiseCount >= readIDsMax || b.ctx.Err() != nil
}

// ask returns the readers whose stable numbers are above their cursors. outage is set if seqsvr has answered none.
func (b *batchPoll[ID, Row]) ask(group []idCursor[ID]) (withNews []*deviceReader[ID, Row], outage error) {
	var readers []*deviceReader[ID, Row]
	var questions []question
	for _, it := range group {
		d, err := b.feed.newDeviceReader(b.ctx, it.id, it.cursor)
		if b.succeeded(it.id, err) {
			readers, questions = append(readers, d), append(questions, question{d.counter, d.cursor})
		}
	}
	answers, isAnswered := b.feed.owners.askAll(b.ctx, questions), false
	for at, d := range readers {
		it := answers[questions[at]]
		err := withArgument("id", it.err)
		isAnswered, outage = isAnswered || err == nil || Argument(err) != "", err
		if !b.succeeded(d.id, err) {
			continue
		}
		if d.hear(it.stability); d.upTo > d.cursor {
			withNews = append(withNews, d)
		} else {
			b.unmoved = append(b.unmoved, d)
		}
	}
	if isAnswered {
		return withNews, nil
	}
	return nil, outage
}

// raise queues the marks together, so that they share one call.
func (b *batchPoll[ID, Row]) raise(readers []*deviceReader[ID, Row]) {
	errs := make([]error, len(readers))
	upTos := map[string]int64{}
	for _, d := range readers {
		upTos[d.key] = max(upTos[d.key], d.upTo)
	}
	var raising sync.WaitGroup
	queued := b.feed.marks.queue(upTos)
	for at, d := range readers {
		raising.Go(func() { errs[at] = d.awaitRaise(queued[d.key]) })
	}
	raising.Wait()
	for at, d := range readers {
		switch {
		case !b.succeeded(d.id, errs[at]):
			b.failedRaiseCount++
		case d.canMove() && !d.isNextRecent():
			b.movable = append(b.movable, d)
		case d.canMove() && !b.feed.gaps.hasStopped(d.counter, d.cursor):
			b.uncertain = append(b.uncertain, d)
		default:
			b.unmoved = append(b.unmoved, d)
		}
	}
}

// read reads one id at a time, so that a call takes one slot, and the caller's context serves one query at a time.
// hasRest is true if an id was not read, or rows were left out.
func (b *batchPoll[ID, Row]) read(selected []*deviceReader[ID, Row]) (hasRest bool) {
	type allowance struct{ readCount, rowCount int }
	// Ids that turn out to be behind a gap have an allowance of their own, so that they take nothing from others.
	var usual, stopped allowance
	isUsedUp := func(it allowance) bool { return it.readCount >= readIDsMax || it.rowCount >= b.feed.options.PageSize }
	startedAt := time.Now()
	for at, d := range selected {
		if isUsedUp(usual) || time.Since(startedAt)/readTimeoutsMax >= b.feed.options.Timeout || b.ctx.Err() != nil {
			return true
		}
		page, err := d.read(false)
		used := &usual
		if b.succeeded(d.id, err) && at < len(b.movable)+len(b.uncertain) && !d.hasMoved() {
			used = &stopped
		}
		isLeftOut := len(page.Rows) > 0 && isUsedUp(*used)
		hasRest = hasRest || page.More || isLeftOut
		if !isLeftOut && (len(page.Rows) > 0 || d.hasMoved()) {
			page.More = page.More && d.hasMoved()
			b.result.Pages = append(b.result.Pages, IDPage[ID, Row]{d.id, page})
		}
		used.readCount++
		used.rowCount += len(page.Rows)
	}
	return hasRest
}

// succeeded records the error of an id, if there is one.
func (b *batchPoll[ID, Row]) succeeded(id ID, err error) bool {
	if err != nil {
		b.result.Errors = append(b.result.Errors, IDFailure[ID]{id, cmp.Or(Code(err), "UNAVAILABLE"), Argument(err), err})
	}
	return err == nil
}
