package seqsvr

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// sampleEvery is how often a feed reads for an idle poll. Rows above their counter would otherwise never be seen.
	sampleEvery = time.Minute
	// followIdleAfter is how long a new follow must have had no news before it counts as an idle poll.
	followIdleAfter = time.Second
	// confirmEvery is how often a feed asks the owner about a row, and how long that row may wait for the answer.
	confirmEvery = time.Second
)

// counterCheck notices a feed whose rows got their numbers from another counter than the one that it follows.
type counterCheck struct {
	owners                 *owners
	samples, confirmations pace
}

// confirm warns if a row is above its counter. Call it AFTER the read, because the row may be newer than the last
// answer. Without an answer, a later row is checked.
func (c *counterCheck) confirm(ctx context.Context, id any, counter Counter, seq int64) {
	if !c.confirmations.take(confirmEvery) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, confirmEvery)
	defer cancel()
	if _, latest, err := c.owners.ask(ctx, counter, 0); err == nil && latest < seq {
		warn(fmt.Sprintf("the feed of %v read a row with the number %d, but the counter of %s %s stands at %d",
			id, seq, counter.kind, counter.name, latest),
			"devices will miss rows: give the feed the writers' counter, or advance this one")
	}
}

// pace lets something happen at most once in an interval.
type pace struct {
	lock    sync.Mutex
	takenAt time.Time
}

func (p *pace) take(every time.Duration) bool {
	p.lock.Lock()
	defer p.lock.Unlock()
	if time.Since(p.takenAt) < every {
		return false
	}
	p.takenAt = time.Now()
	return true
}
