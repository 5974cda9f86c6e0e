package seqsvr

import (
	"cmp"
	"slices"
)

// scan checks and collects the rows for one page. A database may cut its answers by size, so a short result is the end
// only if it is empty, or ends at safe or at latest. A further read adds no row that is recent or above safe, because
// that may be an edit of a collected one.
type scan[Row any] struct {
	// cursor is where the scan begins, which is the device's cursor unless it skips rows.
	cursor int64
	limit  int
	// safe is how far the cursor may go, and recent has the numbers that it passes only with a row, in order. Both must
	// be known BEFORE the first read begins.
	safe   int64
	recent []recentRange
	// latest is the counter's highest number.
	latest int64
	seqOf  func(Row) int64

	// groups is ordered by number.
	groups   []rowGroup[Row]
	rowCount int
	// unsafeSeq is the first number that a further read has returned, but could not add, or 0.
	unsafeSeq int64
}

// rowGroup has the rows that share a number.
type rowGroup[Row any] struct {
	seq  int64
	rows []Row
}

// add takes the result of a read above after(). If that breaks the rules of Read, the code is INVALID_ARGUMENT.
func (s *scan[Row]) add(result []Row) (isComplete bool, err error) {
	if len(result) > s.limit {
		return false, invalid("Read must return at most its limit of %d rows, got %d", s.limit, len(result))
	}
	after, isFurtherRead := s.after(), len(s.groups) > 0
	for _, row := range result {
		switch seq, last := s.seqOf(row), s.after(); {
		case seq <= after:
			return false, invalid("Read must return only rows above `after`, which is %d, got %d", after, seq)
		case seq < last:
			return false, invalid("Read must order its rows by number, got %d after %d", seq, last)
		case isFurtherRead && s.mayBeNew(seq):
			s.unsafeSeq = seq
			return true, nil
		case seq > last:
			s.groups = append(s.groups, rowGroup[Row]{seq: seq})
		}
		group := &s.groups[len(s.groups)-1]
		group.rows = append(group.rows, row)
	}
	s.rowCount += len(result)
	return len(result) == 0 || s.firstLeftOut() > 0 || s.after() == s.safe || s.after() >= s.latest, nil
}

// mayBeNew reports whether the row of this number may have become visible since the first read.
func (s *scan[Row]) mayBeNew(seq int64) bool {
	hasSeq := func(it recentRange) bool { return it.first <= seq && seq <= it.last }
	return seq > s.safe || slices.ContainsFunc(s.recent, hasSeq)
}

// after returns the highest number so far, above which the next read begins.
func (s *scan[Row]) after() int64 {
	if len(s.groups) == 0 {
		return s.cursor
	}
	return s.groups[len(s.groups)-1].seq
}

// firstLeftOut returns the first number whose rows may be missing, or 0 at the end of the table.
func (s *scan[Row]) firstLeftOut() int64 {
	if s.unsafeSeq == 0 && s.rowCount >= s.limit {
		return s.after() // The limit may have split the last number.
	}
	return s.unsafeSeq
}

// gap spans the recent numbers up to safe for which no row was returned.
func (s *scan[Row]) gap() (gap recentRange, hasGap bool) {
	for _, it := range s.recent {
		below, last := max(it.first-1, s.cursor), min(it.last, s.safe)
		for below < last && s.has(below+1) {
			below++
		}
		if below >= last {
			continue
		}
		for s.has(last) {
			last--
		}
		if !hasGap {
			gap.first, hasGap = below+1, true
		}
		if gap.last = last; it.endsAt.After(gap.endsAt) {
			gap.endsAt = it.endsAt
		}
	}
	return gap, hasGap
}

// passed returns how far the cursor may go, if the scan has come that far.
func (s *scan[Row]) passed() int64 {
	if gap, hasGap := s.gap(); hasGap {
		return gap.first - 1
	}
	return s.safe
}

func (s *scan[Row]) has(seq int64) bool {
	compare := func(group rowGroup[Row], seq int64) int { return cmp.Compare(group.seq, seq) }
	_, isFound := slices.BinarySearchFunc(s.groups, seq, compare)
	return isFound || seq == s.unsafeSeq
}
