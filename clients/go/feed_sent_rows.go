package seqsvr

import (
	"maps"
	"slices"
	"sort"
)

// numberRange has the numbers [first, last].
type numberRange struct{ first, last int64 }

// sentRows has the early rows of a device. Numbers are kept as ranges, because a short resume can name thousands.
type sentRows struct {
	// ranges ascend, with a gap between any two.
	ranges []numberRange
	// extraCounts has, for each number that several rows share, the count of those beyond the first.
	extraCounts map[int64]int
}

// newSentRows takes ranges that do not overlap.
func newSentRows(ranges []numberRange) sentRows {
	s := sentRows{extraCounts: map[int64]int{}}
	for _, it := range ranges {
		s.insert(it)
	}
	return s
}

func (s *sentRows) has(seq int64) bool { return s.endOfRange(seq) >= seq }

// endOfRange returns the end of the last range that begins at or below the number, or 0.
func (s *sentRows) endOfRange(seq int64) int64 {
	if at := s.placeAbove(seq); at > 0 {
		return s.ranges[at-1].last
	}
	return 0
}

// add notes that the device has at least this many rows with the number.
func (s *sentRows) add(seq int64, rowCount int) {
	if !s.has(seq) {
		s.insert(numberRange{seq, seq})
	}
	if rowCount-1 > s.extraCounts[seq] {
		s.extraCounts[seq] = rowCount - 1
	}
}

func (s *sentRows) countAbove(seq int64) (count int) {
	for _, it := range s.ranges {
		count += int(max(it.last, seq) - max(it.first-1, seq))
	}
	for shared, extraCount := range s.extraCounts {
		if shared > seq {
			count += extraCount
		}
	}
	return count
}

func (s *sentRows) dropUpTo(cursor int64) {
	s.ranges = slices.DeleteFunc(s.ranges, func(it numberRange) bool { return it.last <= cursor })
	if len(s.ranges) > 0 {
		s.ranges[0].first = max(s.ranges[0].first, cursor+1)
	}
	maps.DeleteFunc(s.extraCounts, func(seq int64, _ int) bool { return seq <= cursor })
}

func (s *sentRows) insert(added numberRange) {
	start := s.placeAbove(added.first)
	end := start
	if start > 0 && s.ranges[start-1].last == added.first-1 {
		start--
		added.first = s.ranges[start].first
	}
	if end < len(s.ranges) && s.ranges[end].first-1 == added.last {
		added.last = s.ranges[end].last
		end++
	}
	s.ranges = slices.Replace(s.ranges, start, end, added)
}

// placeAbove returns the index of the first range that begins above the number.
func (s *sentRows) placeAbove(seq int64) int {
	return sort.Search(len(s.ranges), func(at int) bool { return s.ranges[at].first > seq })
}
