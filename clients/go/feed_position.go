package seqsvr

import (
	"cmp"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"strconv"
	"strings"
)

const (
	// sentRowsMax limits all early rows of a device, with those that wait only for a recent gap.
	sentRowsMax = 10_000
	// resumeRangesMax keeps a resume at about 1 kB. The rows of later ranges are sent again.
	resumeRangesMax = 200
	// digitsMax is the length of 2^63-1.
	digitsMax = 19
)

// resumeText is "r" and the cursor. Each range adds the count of the numbers skipped before it, and its own count.
var resumeText = regexp.MustCompile(`^r\d{1,19}(\.\d{1,19}-[1-9]\d{0,4})*$`)

// PositionOf returns the cursor in the Resume of a [Page]. It also accepts the other cursors that a [Feed] does. Any
// other value gives the code INVALID_ARGUMENT, and the [Argument] "cursor".
func PositionOf(resume any) (int64, error) {
	found, err := parsePosition(resume)
	return found.cursor, withArgument("cursor", err)
}

// position is what a device has: all rows up to cursor, and some early rows.
type position struct {
	cursor int64
	// early has ascending numbers. They only spare the device a repeat, and never move the cursor.
	early []numberRange
	// resume is the text that the device has passed, or "" if that was a plain cursor.
	resume string
}

func parsePosition(given any) (position, error) {
	text := cmp.Or(fmt.Sprint(given), "0")
	if strings.HasPrefix(text, "r") {
		found, isValid := parseResume(text)
		if !isValid {
			return position{}, invalid("a resume must be that of a page, unchanged, got %.40q", text)
		}
		return found, nil
	}
	cursor, isValid := parseNumber(text)
	if !isValid || reflect.ValueOf(given).CanFloat() {
		const rule = "a cursor must be a decimal string or an integer from 0 to 2^63-1"
		return position{}, invalid("%s, got %T %.40q", rule, given, text)
	}
	return position{cursor: cursor}, nil
}

func parseResume(text string) (found position, isValid bool) {
	if strings.Count(text, ".") > resumeRangesMax || !resumeText.MatchString(text) {
		return position{}, false
	}
	parts := strings.Split(text[1:], ".")
	last, isValid := parseNumber(parts[0])
	found = position{cursor: last, resume: text}
	var total int64
	for _, part := range parts[1:] {
		skippedText, countText, _ := strings.Cut(part, "-")
		skipped, isInRange := parseNumber(skippedText)
		count, _ := parseNumber(countText) // It has at most five digits.
		if total += count; !isInRange || skipped > math.MaxInt64-last-count || total > sentRowsMax {
			return position{}, false
		}
		last += skipped + count
		found.early = append(found.early, numberRange{last - count + 1, last})
	}
	return found, isValid
}

// resumeOf takes at most sentRowsMax early numbers, all above the cursor, in ascending order.
func resumeOf(cursor int64, early []numberRange) string {
	text, before := fmt.Append(nil, "r", cursor), cursor
	for _, it := range early[:min(len(early), resumeRangesMax)] {
		text = fmt.Appendf(text, ".%d-%d", it.first-before-1, it.last-it.first+1)
		before = it.last
	}
	return string(text)
}

// parseNumber accepts up to digitsMax decimal digits of a number from 0 to 2^63-1.
func parseNumber(text string) (number int64, isValid bool) {
	parsed, err := strconv.ParseUint(text, 10, 63)
	return int64(parsed), err == nil && len(text) <= digitsMax
}
