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
	// delayLogCountersMax is how many counters are named for one cause in that time.
	delayLogCountersMax = 10
	// A transaction that holds a mark for this long delays messages noticeably.
	heldMarkAfter = 5 * time.Second
	slowSlotAfter = 2 * time.Second
)

// delayLog logs the causes of late messages that no server can see, each once for a counter in delayLogEvery.
type delayLog struct {
	lock   sync.Mutex
	logged map[string]loggedCounters
}

type loggedCounters struct {
	since time.Time
	ids   map[string]bool
}

func (l *delayLog) noteLateRecord(counter Counter) {
	l.log("a-writer-is-slow", "a record of %s was late, so it is stored again under a new number. Look for locks and "+
		"a full connection pool in its database, or allow more time with 'seqctl lease set --write-timeout'",
		fmt.Sprintf("%s %+q", counter.kind, counter.name))
}

// noteHeldMark is called while a device waits for the mark.
func (l *delayLog) noteHeldMark(key string, mark int64, since time.Time) {
	if held := time.Since(since); held >= heldMarkAfter {
		l.log("a-transaction-holds-the-mark", "the mark of %s has stayed at %d for %d s, because an open transaction "+
			"has written to that counter, or because a replica lags. Its cursors wait until you end such a "+
			"transaction, which seqsvr_mark.holders(id) finds in PostgreSQL, and seqsvr_mark_holders(id) in MySQL",
			showID(key), mark, held/time.Second)
	}
}

func (l *delayLog) noteSlotWait(key string, since time.Time) {
	if waited := time.Since(since); waited >= slowSlotAfter {
		l.log("reads-wait-for-a-slot", "a read of %s waited %d s for a slot of its feed. Make the feed's query "+
			"faster, or raise its Concurrency", showID(key), waited/time.Second)
	}
}

func (l *delayLog) noteGaps(key string, haveRowsAppeared bool) {
	format := "the cursor of %s often waits for numbers whose rows never appear. Probably rows are filtered, edited " +
		"or deleted, or several ids share its counter: early rows with a Resume avoid the delay"
	if haveRowsAppeared {
		format = "the cursor of %s waits often or long for numbers whose rows appear late. Probably a write runs " +
			"inside a transaction that the client does not know, or the feed reads a replica: use Transaction, and " +
			"read the primary"
	}
	l.log("a-number-has-no-row", format, showID(key))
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

// log takes each format for one cause. The id is its first value.
func (l *delayLog) log(section, format, id string, values ...any) {
	if l.isDue(format, id) {
		message := fmt.Sprintf(format, append([]any{id}, values...)...)
		slog.Warn("seqsvr: " + message + ". See docs/late-messages.md#" + section)
	}
}

func (l *delayLog) isDue(cause, id string) bool {
	l.lock.Lock()
	defer l.lock.Unlock()
	logged := l.logged[cause]
	if time.Since(logged.since) >= delayLogEvery {
		logged = loggedCounters{since: time.Now(), ids: map[string]bool{}}
		l.logged[cause] = logged
	}
	if logged.ids[id] || len(logged.ids) >= delayLogCountersMax {
		return false
	}
	logged.ids[id] = true
	return true
}

func newDelayLog() *delayLog { return &delayLog{logged: map[string]loggedCounters{}} }
