package seqsvr

import (
	"math"
	"slices"
	"strconv"
	"time"
)

const (
	// rowsPerNumberMax limits the rows that share a number, because a page cannot end between them.
	rowsPerNumberMax = 10_000
	// earlyRowsMax limits the rows that a device receives above the stable number. Further rows wait for it.
	earlyRowsMax = 2_000
	// limitGrowth is the factor by which a read grows if it held no complete number to send.
	limitGrowth = 4
)

// Page is what a device receives. It replaces its rows by id, and saves them together with Resume.
type Page[Row any] struct {
	// Rows are ordered by number. Those above Cursor are early, and come again when the cursor passes them.
	Rows []Row `json:"rows"`
	// Cursor is the number up to which the device has all rows, as a decimal string. Pass Resume instead.
	Cursor string `json:"cursor"`
	// Resume is what to pass to the next call for the same id. It names the cursor, and the early rows that the device
	// has. It is opaque, and safe in a URL. [PositionOf] returns its cursor.
	Resume string `json:"resume"`
	// More is true if rows were left out, so the device should ask again immediately.
	More bool `json:"more"`
}

// paging turns the results of one device's reads into pages.
type paging[Row any] struct {
	size    int
	isEarly bool
	cursor  int64
	// isNew is true if the device has brought no resume, and has received nothing yet.
	isNew bool
	// These are the other parts of the device's next resume.
	checksum      string
	purgedAtStart int64
	skip          skip
	// sent has the rows above the cursor that the device has received.
	sent sentRows
	// sentCount counts all those rows, and unstableCount the ones that were above the stable number at the last read.
	sentCount, unstableCount int
	// room is how many rows a read takes beyond those that the device has.
	room int
	// hasRest is true if the last page has left out rows that the device may receive now.
	hasRest bool
}

// restart forgets all pages since the device's own position.
func (p *paging[Row]) restart(start position) {
	*p = paging[Row]{size: p.size, isEarly: p.isEarly, cursor: start.cursor, room: p.usualRoom()}
	p.isNew, p.checksum, p.purgedAtStart, p.skip = start.resume == "", start.checksum, start.purged, start.skip
	p.sent = newSentRows(start.early)
	p.sentCount = p.sent.countAbove(0)
}

// usualRoom has an extra row, which shows whether the last number of a full page is complete.
func (p *paging[Row]) usualRoom() int { return p.size + 1 }

func (p *paging[Row]) limit() int { return p.sentCount + p.room }

// accepts reports whether the device may receive a further early row. Rows that wait only for a recent gap are stable,
// and do not count towards earlyRowsMax.
func (p *paging[Row]) accepts(isStable bool) bool {
	return p.isEarly && p.sentCount < sentRowsMax && (isStable || p.unstableCount < earlyRowsMax)
}

// findsNothingNew reports whether a scan has found only rows that the device has, and cannot move its cursor.
func (p *paging[Row]) findsNothingNew(found *scan[Row]) bool {
	isNew := func(group rowGroup[Row]) bool { return !p.sent.has(group.seq) }
	return p.passedBy(found) == p.cursor && !slices.ContainsFunc(found.groups, isNew)
}

// passedBy returns how far a scan lets the cursor go. One that has skipped rows never moves it.
func (p *paging[Row]) passedBy(found *scan[Row]) int64 {
	if found.cursor > p.cursor {
		return p.cursor
	}
	return found.passed()
}

// currentSkip returns the skip that a read may use now. Another process with a wrong clock may have set it.
func (p *paging[Row]) currentSkip() skip {
	if left := time.Until(p.skip.until); p.skip.upTo <= p.cursor || left <= 0 || left > gapPauseMax {
		return skip{}
	}
	return p.skip
}

// mayPassPurge reports whether a scan may move the cursor past a purged row. Recent numbers that all have rows hide none.
func (p *paging[Row]) mayPassPurge(found *scan[Row], isNextRecent bool) bool {
	count := p.passedBy(found) - p.cursor
	if p.isNew || count <= 0 {
		return false
	}
	return !isNextRecent || count > int64(len(found.groups)) || found.groups[count-1].seq != p.cursor+count
}

// hasMissedPurge takes the highest purged number, and reports whether the device may have missed a tombstone. A number
// above safe is judged later, because a writer can still add a tombstone below it. No cursor passes it meanwhile.
func (p *paging[Row]) hasMissedPurge(purged, safe int64) bool {
	if p.isNew {
		p.purgedAtStart = min(purged, safe)
	}
	return purged <= safe && purged > max(p.cursor, p.purgedAtStart)
}

// cut makes a page from a complete scan. If that needs a higher limit, isCut is false, and the caller must scan again.
// Unless skipUntil is zero, the reads until then may leave out what the device has behind the gap.
func (p *paging[Row]) cut(found *scan[Row], skipUntil time.Time) (page Page[Row], isCut bool, err error) {
	highestBefore := p.sent.endOfRange(math.MaxInt64)
	// A resume says which numbers the device has, but not how many rows share them.
	for _, group := range found.groups {
		if p.sent.has(group.seq) {
			p.sent.add(group.seq, len(group.rows))
		}
	}
	p.recount(found.safe)
	passed := p.passedBy(found)
	rows, leftOut := p.take(found, passed)
	acceptsRest := leftOut > 0 && (leftOut <= passed || p.accepts(leftOut <= found.safe))
	if len(rows) == 0 && acceptsRest {
		if p.limit() > found.limit {
			return page, false, nil
		}
		if leftOut <= passed || p.room <= earlyRowsMax {
			return page, false, p.grow(leftOut)
		}
	}
	more := leftOut > 0 && (leftOut <= passed || p.isEarly)
	// A number that this page's rows have overtaken is read once more, because its row may be just a moment late.
	skipUpTo := min(p.sent.endOfRange(highestBefore), found.safe)
	if leftOut > 0 {
		passed, skipUpTo = min(passed, leftOut-1), min(skipUpTo, leftOut-1)
	}
	if skipUntil.IsZero() || (found.cursor == p.cursor && skipUpTo <= passed) {
		p.skip = skip{}
	} else if len(rows) > 0 || found.cursor == p.cursor {
		p.skip = skip{skipUpTo, skipUntil}
	}
	p.isNew = p.isNew && passed == p.cursor && len(rows) == 0
	p.hasRest = more && (passed > p.cursor || (acceptsRest && len(rows) > 0))
	p.cursor, p.room = passed, p.usualRoom()
	p.sent.dropUpTo(passed)
	p.recount(found.safe)
	return p.pageOf(rows, more), true, nil
}

// take returns the rows to send, and the first number that it or the scan has left out, or 0 at the end of the table.
func (p *paging[Row]) take(found *scan[Row], passed int64) (rows []Row, leftOut int64) {
	rows, leftOut = []Row{}, found.firstLeftOut()
	for _, group := range found.groups {
		switch isEarly := group.seq > passed; {
		case group.seq == leftOut:
			return rows, leftOut
		case isEarly && p.sent.has(group.seq):
			continue
		case isEarly && !p.accepts(group.seq <= found.safe), len(rows) > 0 && len(rows)+len(group.rows) > p.size:
			return rows, group.seq
		case isEarly:
			p.noteSent(group.seq, len(group.rows), found.safe)
		}
		rows = append(rows, group.rows...)
	}
	return rows, leftOut
}

// grow raises the limit, so that all rows of seq may fit.
func (p *paging[Row]) grow(seq int64) error {
	if p.room > rowsPerNumberMax {
		return invalid("at most %d rows may share a number, but more have the number %d: "+
			"give them new numbers, 500 rows at a time", rowsPerNumberMax, seq)
	}
	p.room = min(p.room*limitGrowth, rowsPerNumberMax+1)
	return nil
}

func (p *paging[Row]) noteSent(seq int64, rowCount int, safe int64) {
	p.sent.add(seq, rowCount)
	if p.sentCount += rowCount; seq > safe {
		p.unstableCount += rowCount
	}
}

func (p *paging[Row]) recount(safe int64) {
	p.sentCount, p.unstableCount = p.sent.countAbove(0), p.sent.countAbove(safe)
}

func (p *paging[Row]) pageOf(rows []Row, more bool) Page[Row] {
	resume := resumeOf(position{
		cursor: p.cursor, early: p.sent.ranges, checksum: p.checksum, purged: p.purgedAtStart, skip: p.skip,
	})
	return Page[Row]{Rows: rows, Cursor: strconv.FormatInt(p.cursor, 10), Resume: resume, More: more}
}
