package seqsvr

import (
	"container/list"
	"math"
	"slices"
	"sync"
	"time"
)

const (
	// The pause before a feed reads again for a missing row is gapPauseFactor times as long as it has been missing.
	gapPauseFactor = 8
	gapPauseMin    = 100 * time.Millisecond
	gapPauseMax    = 4 * time.Second
	// The rows behind a gap are read again after the time in which they were written, divided by skipDivisor.
	skipDivisor = 4
	// gapCountersMax limits the counters with gaps that a feed remembers. Above it, the least recently read one starts
	// its waits anew.
	gapCountersMax = 100_000
	// ageingMax limits the waits of one counter. Above it, one number waits together with its closest successor.
	ageingMax = 128
	// A cursor waits often if it has passed oftenCount gaps of one kind within oftenWindow.
	oftenCount  = 5
	oftenWindow = time.Minute
	// A single row that appears this late deserves a warning. One that never appears may just have been edited.
	lateRowAfter = 2 * time.Second
)

// gaps remembers the gaps of a feed's counters from one call to the next. Without that, a device that polls would never
// pass a gap while the owner keeps naming all numbers, and each of its polls would begin with the shortest pause.
type gaps struct {
	lock     sync.Mutex
	counters map[Counter]*counterGaps
	// order has the counters, least recently read first.
	order list.List
}

type counterGaps struct {
	ageing
	first, last int64
	lastFoundAt time.Time
	place       *list.Element
	// passed counts the gaps that were passed since passedSince, by whether their rows had appeared.
	passed      map[bool]int
	passedSince time.Time
}

// recent returns the numbers that are recent now, in order. A feed that trusts settles has no gaps, and gets none.
func (g *gaps) recent(counter Counter, heard stability) (ranges []recentRange) {
	if g == nil {
		return nil
	}
	now := time.Now()
	named, old := namedAt(heard, now), int64(0)
	g.lock.Lock()
	if known := g.counters[counter]; known != nil {
		known.observe(named, heard.latest, now)
		if old = known.old; len(named) == 0 {
			g.forget(counter)
		}
	}
	g.lock.Unlock()
	// The stable number may be from a newer answer, of which this one knows nothing.
	if heard.latest < math.MaxInt64 {
		named = append(named, recentRange{heard.latest + 1, math.MaxInt64, now.Add(gapPauseMax)})
	}
	for _, it := range named {
		if it.last > old {
			ranges = append(ranges, recentRange{max(it.first, old+1), it.last, it.endsAt})
		}
	}
	return ranges
}

// hasStopped reports whether the last read of this counter that found a gap was stopped right after this cursor.
func (g *gaps) hasStopped(counter Counter, cursor int64) bool {
	g.lock.Lock()
	defer g.lock.Unlock()
	known := g.counters[counter]
	return known != nil && known.first == cursor+1
}

// notePassed takes a cursor from which a read has moved on. It reports whether the gaps deserve a warning.
func (g *gaps) notePassed(counter Counter, cursor int64, hasRow bool) bool {
	if g == nil {
		return false
	}
	g.lock.Lock()
	defer g.lock.Unlock()
	known := g.counters[counter]
	if known == nil || known.first != cursor+1 {
		return false
	}
	known.first = 0 // Other devices that pass the same gap do not count.
	if time.Since(known.passedSince) > oftenWindow {
		known.passed, known.passedSince = map[bool]int{}, time.Now()
	}
	known.passed[hasRow]++
	return known.passed[hasRow] >= oftenCount || hasRow && time.Since(known.lastFoundAt) >= lateRowAfter
}

// note takes the gap that a read has found, and returns when to read again.
func (g *gaps) note(counter Counter, gap recentRange, heard stability) time.Time {
	g.lock.Lock()
	defer g.lock.Unlock()
	now, known := time.Now(), g.counters[counter]
	if known == nil {
		known = &counterGaps{place: g.order.PushBack(counter)}
		known.observe(namedAt(heard, now), heard.latest, now)
		g.counters[counter] = known
	}
	if g.order.MoveToBack(known.place); len(g.counters) > gapCountersMax {
		g.forget(g.order.Front().Value.(Counter))
	}
	if known.first = gap.first; gap.last > known.last {
		known.last, known.lastFoundAt = gap.last, now
	}
	pause := max(gapPauseMin, gapPauseFactor*now.Sub(known.lastFoundAt))
	return now.Add(min(pause, gapPauseMax, gap.endsAt.Sub(now)))
}

func (g *gaps) forget(counter Counter) {
	g.order.Remove(g.counters[counter].place)
	delete(g.counters, counter)
}

// skipEnd returns until when reads may skip the rows behind a gap, or the zero time if that is not worth it. A feed thus
// reads each of those rows about five times, at any rate of writes.
func skipEnd(gap recentRange, ranges []recentRange) time.Time {
	at := slices.IndexFunc(ranges, func(it recentRange) bool { return it.last >= gap.first })
	if at < 0 {
		return time.Time{}
	}
	span := ranges[len(ranges)-1].endsAt.Sub(ranges[at].endsAt)
	if length := min(span/skipDivisor, gapPauseMax, time.Until(gap.endsAt)); length >= gapPauseMin {
		return time.Now().Add(length)
	}
	return time.Time{}
}

// namedAt returns a copy of the answer's ranges that have not ended.
func namedAt(heard stability, now time.Time) []recentRange {
	return slices.DeleteFunc(slices.Clone(heard.ranges), func(it recentRange) bool { return !it.endsAt.After(now) })
}

// ageing keeps what all answers about a counter have said, so that a later answer never restarts a wait.
type ageing struct {
	// old is the highest number up to which none is recent.
	old int64
	// waits is ascending by both fields.
	waits []ageingWait
}

// ageingWait says that no number up to latest is recent after endsAt.
type ageingWait struct {
	latest int64
	endsAt time.Time
}

// observe takes the ranges of an answer that have not ended.
func (a *ageing) observe(named []recentRange, latest int64, now time.Time) {
	if len(named) == 0 {
		a.old = max(a.old, latest)
	} else {
		a.old = max(a.old, named[0].first-1)
		longest := slices.MaxFunc(named, func(one, other recentRange) int { return one.endsAt.Compare(other.endsAt) })
		a.add(ageingWait{latest, longest.endsAt})
	}
	for len(a.waits) > 0 && (a.waits[0].latest <= a.old || !a.waits[0].endsAt.After(now)) {
		a.old, a.waits = max(a.old, a.waits[0].latest), a.waits[1:]
	}
	if len(a.waits) > ageingMax {
		a.dropClosest()
	}
}

func (a *ageing) add(added ageingWait) {
	if slices.ContainsFunc(a.waits, added.isCoveredBy) {
		return
	}
	a.waits = slices.DeleteFunc(a.waits, func(other ageingWait) bool { return other.isCoveredBy(added) })
	at := len(a.waits)
	for at > 0 && a.waits[at-1].latest > added.latest {
		at--
	}
	a.waits = slices.Insert(a.waits, at, added)
}

func (w ageingWait) isCoveredBy(other ageingWait) bool {
	return other.latest >= w.latest && !other.endsAt.After(w.endsAt)
}

// dropClosest drops the wait whose neighbours are closest in time, which keeps the remaining ones evenly spread.
func (a *ageing) dropClosest() {
	spanAround := func(at int) time.Duration { return a.waits[at+1].endsAt.Sub(a.waits[at-1].endsAt) }
	closest := 1
	for at := 2; at < len(a.waits)-1; at++ {
		if spanAround(at) < spanAround(closest) {
			closest = at
		}
	}
	a.waits = slices.Delete(a.waits, closest, closest+1)
}
