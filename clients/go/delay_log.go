package seqsvr

import (
	"fmt"
	"log/slog"
	"sync"
	"time"
)

const (
	delayLogEvery = time.Minute
	// Ordinary transactions end within the write timeout, which is 10 s by default.
	heldMarkAfter = 15 * time.Second
	slowSlotAfter = 2 * time.Second
)

// delayLog logs the causes of late messages that no server can see, each at most once in delayLogEvery.
type delayLog struct {
	lock     sync.Mutex
	loggedAt map[string]time.Time
}

func (l *delayLog) noteLateRecord(counter Counter) {
	l.log("a record of %s %q was late, so it is stored again under a new number. Look for locks and a full "+
		"connection pool in its database, or allow more time with 'seqctl lease set --write-timeout'",
		counter.kind, counter.name)
}

// noteHeldMark is called while a device waits for the mark.
func (l *delayLog) noteHeldMark(key string, mark int64, since time.Time) {
	if held := time.Since(since); held >= heldMarkAfter {
		l.log("the mark of %s has stayed at %d for %d s, because an open transaction has written to that counter. "+
			`Its devices wait until you end that transaction; the page "A message is late or missing" has a query `+
			"that finds it", key, mark, held/time.Second)
	}
}

func (l *delayLog) noteSlotWait(key string, since time.Time) {
	if waited := time.Since(since); waited >= slowSlotAfter {
		l.log("a read of %s waited %d s for a slot of its feed. Make the feed's query faster, or raise its Concurrency",
			key, waited/time.Second)
	}
}

// log takes each format for one cause.
func (l *delayLog) log(format string, args ...any) {
	l.lock.Lock()
	isDue := time.Since(l.loggedAt[format]) >= delayLogEvery
	if isDue {
		l.loggedAt[format] = time.Now()
	}
	l.lock.Unlock()
	if isDue {
		slog.Warn("seqsvr: " + fmt.Sprintf(format, args...))
	}
}

func newDelayLog() *delayLog { return &delayLog{loggedAt: map[string]time.Time{}} }
