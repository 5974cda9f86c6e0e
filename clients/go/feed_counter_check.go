package seqsvr

import (
	"fmt"
	"sync"
	"time"
)

const (
	// sampleEvery is how often a feed reads for an idle poll. Rows above their counter would otherwise never be seen.
	sampleEvery = time.Minute
	// followIdleAfter is how long a new follow must have had no news before it counts as an idle poll.
	followIdleAfter = time.Second
)

// rowAboveError blames no argument, because the device has done nothing wrong.
func rowAboveError(key string, counter Counter, seq int64) error {
	const text = "seqsvr: the feed of %s read a row with the number %d, but the counter of %s %+q is below it: " +
		"give the feed the writers' counter, or advance this one to the highest number of its rows"
	return withCode("UNAVAILABLE", fmt.Errorf(text, showID(key), seq, counter.kind, counter.name))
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
