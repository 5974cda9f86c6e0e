package seqsvr

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	countersMax = 1000
	// unorderedPrefix lets a node forward the reservations of one connection together. Callers need no order among
	// them, because they use any connection.
	unorderedPrefix = "unordered-"
	// idRandomLength gives an id 110 random bits. An owner remembers short ids at less cost.
	idRandomLength = 22
	// groupReserveFor bounds how long one dead owner holds the readers of a group's other counters.
	groupReserveFor = 5 * time.Second
	// withdrawFor limits the cancel of a reserve that has failed.
	withdrawFor = 2 * time.Second
	// endGrace lets a settle or cancel finish after its context has ended, because the process may be about to exit.
	endGrace = 100 * time.Millisecond
)

// Reservation holds the readers of its counters until Settle, Cancel or the write timeout. Only the first call of
// Settle or Cancel takes effect. If the outcome of the commit is unknown, call neither, and write the record again.
type Reservation struct {
	// Seqs has a number for each counter, in their order. A repeated counter repeats its number.
	Seqs []int64

	client   *Client
	counters []Counter
	ticket   string
	start    time.Time
	lasts    time.Duration
	end      sync.Once
	late     []Counter
}

// Reserve takes a number of each of 1 to 1,000 keys, or as many uids, for a transaction that the caller commits itself.
// If it fails, it frees all of them. Prefer Write: a Reservation ignores scopes and the visibility check.
func (c *Client) Reserve(ctx context.Context, counters ...Counter) (*Reservation, error) {
	if err := c.checkGroup(counters); err != nil {
		return nil, err
	}
	var lastErr error
	for end := time.Now().Add(resendFor); ctx.Err() == nil; sleep(ctx, resendEvery) {
		limit := time.Until(end)
		if len(counters) > 1 {
			limit = min(limit, groupReserveFor)
		}
		reservation, err := c.reserveOnce(ctx, counters, limit)
		if err == os.ErrDeadlineExceeded && lastErr != nil {
			err = lastErr
		}
		lastErr = err
		if !isTransient(err) || ctx.Err() != nil || time.Until(end) <= resendEvery {
			return reservation, err
		}
	}
	return nil, whyDone(ctx)
}

// Deadline returns the time by which the record must be committed.
func (r *Reservation) Deadline() time.Time { return r.start.Add(r.lasts) }

// Settle frees the readers. Call it only AFTER the outermost commit has succeeded. It returns nil if readers will get
// the record, and otherwise a [*LateError], as it does after Cancel.
//
// If no node has answered 100 ms after the end of ctx, the settle goes on in the background and Deadline decides.
func (r *Reservation) Settle(ctx context.Context) error {
	if late := r.settle(ctx, time.Now()); len(late) > 0 {
		return &LateError{slices.Clone(late)}
	}
	return nil
}

// Cancel frees the readers. Call it only if the record certainly does not exist, so never after a failed COMMIT.
// It is sent even if ctx is done. After an error, readers may wait for the write timeout.
func (r *Reservation) Cancel(ctx context.Context) (err error) {
	r.end.Do(func() {
		r.late = r.counters
		_, err = r.client.deliver(ctx, command{[]string{"SEQ.CANCEL", r.ticket}, resendFor}, endGrace)
	})
	return err
}

// settle returns the counters that were late.
func (r *Reservation) settle(ctx context.Context, committedAt time.Time) []Counter {
	r.end.Do(func() {
		elapsed := r.elapsedAt(committedAt)
		cmd := command{words: []string{"SEQ.SETTLE", r.ticket, decimal(elapsed.Milliseconds() + 1)}, limit: resendFor}
		names, err := itemsOf(r.client.deliver(ctx, cmd, endGrace))
		for _, name := range names {
			r.late = append(r.late, Counter{r.counters[0].kind, fmt.Sprint(name)})
		}
		if err != nil {
			r.late = r.lateByClock(committedAt)
		}
	})
	return r.late
}

func (r *Reservation) lateByClock(now time.Time) []Counter {
	if r.elapsedAt(now) >= r.lasts {
		return r.counters
	}
	return nil
}

// numbers yields each counter once, with its number.
func (r *Reservation) numbers(yield func(Counter, int64) bool) {
	isSeen := map[Counter]bool{}
	for at, counter := range r.counters {
		if !isSeen[counter] && !yield(counter, r.Seqs[at]) {
			return
		}
		isSeen[counter] = true
	}
}

func (r *Reservation) timeLeft() time.Duration { return r.lasts - r.elapsedAt(time.Now()) }

func (r *Reservation) elapsedAt(now time.Time) time.Duration {
	// Round(0) selects the wall clock, which also runs while the machine is suspended.
	return max(now.Sub(r.start), now.Sub(r.start.Round(0)))
}

func (c *Client) checkGroup(counters []Counter) error {
	if len(counters) == 0 || len(counters) > countersMax {
		return invalid("a write must have 1 to %d counters, got %d", countersMax, len(counters))
	}
	for _, counter := range counters {
		if err := c.checkSpelling(counter); err != nil {
			return err
		}
		if counter.kind != counters[0].kind {
			return invalid("a write must have only keys or only uids, got %+q and %+q", counters[0].name, counter.name)
		}
	}
	return nil
}

// reserveOnce reserves under one new id, which gives a resend the same numbers.
func (c *Client) reserveOnce(ctx context.Context, counters []Counter, limit time.Duration) (*Reservation, error) {
	// Each id takes fresh randomness from the system, so two copies of a process from one snapshot share none.
	id := unorderedPrefix + rand.Text()[:idRandomLength]
	r := &Reservation{client: c, counters: slices.Clone(counters), start: time.Now()}
	words := r.appendCounters(append(make([]string, 0, 5), "SEQ.RESERVE", "ID", id))
	if err := r.parse(itemsOf(c.exchange(ctx, command{words, limit}))); err != nil {
		if cancel := r.appendCounters([]string{"SEQ.CANCEL", "ID", id}); isWrongNode(err) {
			go c.withdraw(ctx, cancel) // The caller need not wait for a second refusal.
		} else {
			c.withdraw(ctx, cancel)
		}
		return nil, err
	}
	if elapsed := r.elapsedAt(time.Now()); elapsed >= r.lasts {
		c.withdraw(ctx, []string{"SEQ.CANCEL", r.ticket})
		return nil, withCode("TIMEOUT", fmt.Errorf("seqsvr: a reservation for %v arrived after %v", r.lasts, elapsed))
	}
	return r, nil
}

func (r *Reservation) appendCounters(words []string) []string {
	words = append(words, r.counters[0].kind)
	for _, counter := range r.counters {
		words = append(words, counter.name)
	}
	return words
}

// withdraw sends the cancel of a reservation that its caller never gets.
func (c *Client) withdraw(ctx context.Context, words []string) {
	_, _ = c.deliver(ctx, command{words, withdrawFor}, 0) // It logs its failure.
}

func (r *Reservation) parse(reply []any, err error) error {
	if err != nil {
		return err
	}
	if len(reply) != 1+len(r.counters) {
		return unexpectedReply("SEQ.RESERVE", reply)
	}
	r.ticket, _ = reply[0].(string)
	lastsMs, isValid := parseNumber(lastsMsOf(r.ticket))
	r.lasts, r.Seqs = time.Duration(lastsMs)*time.Millisecond, make([]int64, len(r.counters))
	for at := 0; isValid && at < len(r.Seqs); at++ {
		text, _ := reply[1+at].(string)
		r.Seqs[at], isValid = parseNumber(text)
	}
	if !isValid {
		return unexpectedReply("SEQ.RESERVE", reply)
	}
	return nil
}

// lastsMsOf returns the writer's time from a ticket, which begins with "ID.LASTS:", or "" from any other text.
func lastsMsOf(ticket string) string {
	head, _, hasCounters := strings.Cut(ticket, ":")
	if _, lastsMs, _ := strings.Cut(head, "."); hasCounters {
		return lastsMs
	}
	return ""
}
