package seqsvr

import (
	"slices"
	"time"
)

// recentLeftMax is far above any readers' wait, and keeps a wrong reply from overflowing a time.Duration.
const recentLeftMax = 365 * 24 * time.Hour

// recentRange has the numbers [first, last], which may have been reserved less than the readers' wait ago. A record
// with one of them may still appear, even below the stable number, if its writer settled before it was visible.
type recentRange struct {
	first, last int64
	// endsAt is when the numbers are no longer recent.
	endsAt time.Time
}

// stability is what a node has said about a counter. ranges is ascending, covers the numbers up to latest, and is
// never modified, because readers share it.
type stability struct {
	upTo, latest int64
	ranges       []recentRange
}

// parseStability reads UPTO and LATEST, and then FIRST, LAST and LEFTMS for each range. Call it AFTER they arrived.
func parseStability(words []string) (found stability, isValid bool) {
	if len(words)%3 != 2 {
		return stability{}, false
	}
	numbers := make([]int64, len(words))
	for at, word := range words {
		if numbers[at], isValid = parseNumber(word); !isValid {
			return stability{}, false
		}
	}
	found, now := stability{upTo: numbers[0], latest: numbers[1]}, time.Now()
	for it := range slices.Chunk(numbers[2:], 3) {
		left := time.Duration(min(it[2], recentLeftMax.Milliseconds())) * time.Millisecond
		found.ranges = append(found.ranges, recentRange{it[0], it[1], now.Add(left)})
	}
	return found, true
}
