package seqsvr

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// sampleEvery is how often a feed reads for an idle poll. Rows above their counter would otherwise never be seen.
	sampleEvery = time.Minute
	// confirmEvery is how often a feed asks the owner about a row, and how long that row may wait for the answer.
	confirmEvery = time.Second
	// unknownLatest equals no cursor that has a row above it, and no row exceeds it.
	unknownLatest = math.MaxInt64
)

// counterCheck tells a feed where its counters stand, and notices rows that got their numbers from another counter.
type counterCheck struct {
	client                 *Client
	isEarlyRefused         atomic.Bool
	samples, confirmations pace
}

// ask returns the stable number, which is at least after, and the counter's highest number.
func (c *counterCheck) ask(ctx context.Context, counter Counter, after int64) (upTo, latest int64, err error) {
	if err := counter.check(); err != nil {
		return after, unknownLatest, err
	}
	if !c.isEarlyRefused.Load() {
		args := []any{"SEQ.STABLE", "EARLY", counter.kind, counter.name, after, 0}
		reply := c.client.do(ctx, command{args: args, limit: resendFor})
		_, isReply := errors.AsType[redis.Error](reply.Err())
		if code := Code(reply.Err()); !isReply || (code != "" && code != "INVALID_ARGUMENT") {
			return parseStable(reply, after)
		}
	}
	// A proxy or a test double may know only the plain form. An invalid counter fails here too.
	if upTo, err = c.client.Stable(ctx, counter, after); err == nil {
		c.isEarlyRefused.Store(true)
	}
	return upTo, unknownLatest, err
}

// confirm warns if a row is above its counter. Call it AFTER the read, because the row may be newer than the last
// answer. Without an answer, a later row is checked.
func (c *counterCheck) confirm(ctx context.Context, id any, counter Counter, seq int64) {
	if !c.confirmations.take(confirmEvery) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, confirmEvery)
	defer cancel()
	if _, latest, err := c.ask(ctx, counter, 0); err == nil && latest < seq {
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
