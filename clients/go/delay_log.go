package seqsvr

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"
	"unicode/utf16"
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
	l.log("a record of %s %+q was late, so it is stored again under a new number. Look for locks and a full "+
		"connection pool in its database, or allow more time with 'seqctl lease set --write-timeout'",
		counter.kind, counter.name)
}

// noteHeldMark is called while a device waits for the mark.
func (l *delayLog) noteHeldMark(key string, mark int64, since time.Time) {
	if held := time.Since(since); held >= heldMarkAfter {
		l.log("the mark of %s has stayed at %d for %d s, because an open transaction has written to that counter. "+
			"Its cursors wait until you end that transaction, which seqsvr_mark.holders(id) finds in PostgreSQL, and "+
			"seqsvr_mark_holders(id) in MySQL", showID(key), mark, held/time.Second)
	}
}

func (l *delayLog) noteSlotWait(key string, since time.Time) {
	if waited := time.Since(since); waited >= slowSlotAfter {
		l.log("a read of %s waited %d s for a slot of its feed. Make the feed's query faster, or raise its Concurrency",
			showID(key), waited/time.Second)
	}
}

func (l *delayLog) noteFrequentGaps(key string, haveRowsAppeared bool) {
	const waits = "the cursor of %s often waits for numbers whose rows "
	if haveRowsAppeared {
		l.log(waits+"appear late. Probably a write runs inside a transaction that the client does not know, or the "+
			"feed reads a replica: use Transaction, and read the primary", showID(key))
	} else {
		l.log(waits+"never appear. Probably rows are filtered, edited or deleted, or several ids share its counter: "+
			"early rows with a Resume avoid the delay", showID(key))
	}
}

// showID returns the JSON of a feed's id in printable ASCII, so that different ids look different and take one line.
func showID(key string) string {
	var shown strings.Builder
	for _, unit := range utf16.Encode([]rune(key)) {
		if unit > '~' {
			fmt.Fprintf(&shown, `\u%04x`, unit)
		} else {
			shown.WriteByte(byte(unit))
		}
	}
	return shown.String()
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
