package seqsvr

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"math"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const (
	// sentRowsMax limits all early rows of a device, with those that wait only for a recent gap.
	sentRowsMax = 10_000
	// resumeRangesMax keeps a resume at about 1 kB. The rows of later ranges are sent again.
	resumeRangesMax = 200
	// digitsMax is the length of 2^63-1.
	digitsMax = 19
)

// "The format of resume" in docs/reader-protocol.md explains the parts.
var (
	resumeText = regexp.MustCompile(`^r(\d{1,19})((?:\.\d{1,19}-[1-9]\d{0,4})*)` +
		`(?:~([\da-f]{8})(?:~p(\d{1,19}))?(?:~s(\d{1,19})-(\d{1,15}))?)?$`)
	vouchedText = regexp.MustCompile(`^r(\d{1,19})~v$`)
)

// PositionOf returns the cursor in the Resume of a [Page]. It also accepts a number, as a string or an integer. Any
// other value gives the code INVALID_ARGUMENT, and the [Argument] "cursor".
func PositionOf(resume any) (int64, error) {
	found, err := parsePosition(resume)
	return found.cursor, withArgument("cursor", err)
}

// ResumeAt turns a number into a resume, and returns a resume unchanged. You vouch that the device has ALL rows of its
// id up to that number, as it does for the Cursor of a [Page]. The highest number of its rows does not prove that. It
// fails like [PositionOf].
func ResumeAt(cursor any) (string, error) {
	found, err := parsePosition(cursor)
	if err != nil {
		return "", withArgument("cursor", err)
	}
	return cmp.Or(found.resume, fmt.Sprintf("r%d~v", found.cursor)), nil
}

// position is what a device has: all rows up to cursor, and some early rows.
type position struct {
	cursor int64
	// early has ascending numbers. They only spare the device a repeat, and never move the cursor.
	early []numberRange
	// checksum names the id. A number and a resume without a suffix have "".
	checksum string
	// The device never had a row whose tombstone is at or below purged.
	purged int64
	skip   skip
	// resume is the text that the device has passed, or "" if that was a number or came from ResumeAt.
	resume string
}

// skip lets a device's reads begin above upTo instead of at its cursor, until a time. The zero value skips nothing.
type skip struct {
	upTo int64
	// until is on the wall clock, because the next poll may reach another process.
	until time.Time
}

// checksumOf returns eight hexadecimal digits that are the same in all libraries.
func checksumOf(id reflect.Value) string {
	return hex.EncodeToString(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(bytesOfID(id))))
}

func bytesOfID(id reflect.Value) []byte {
	switch id.Kind() {
	case reflect.Slice:
		return id.Bytes()
	case reflect.String:
		return []byte(id.String())
	}
	return fmt.Appendf(nil, "%d", id.Interface())
}

// parseDevicePosition parses what a device has passed to a feed, for the id with this checksum.
func parseDevicePosition(given any, checksum string, isEarly bool) (position, error) {
	found, err := parsePosition(given)
	switch {
	case err != nil:
		return position{}, err
	case isEarly && found.cursor > 0 && found.resume == "" && !strings.HasPrefix(fmt.Sprint(given), "r"):
		return position{}, invalid("a feed with early rows takes the Resume of a page, or 0, got the number %d: "+
			"if the device has all rows up to that number, pass it through ResumeAt", found.cursor)
	case found.checksum != "" && found.checksum != checksum:
		return position{}, restartError(fmt.Sprintf("the resume %.40q belongs to another id", found.resume))
	}
	return found, nil
}

func parsePosition(given any) (position, error) {
	text, isText := given.(string)
	if !isText {
		text = fmt.Sprint(given)
	}
	text = cmp.Or(text, "0")
	if strings.HasSuffix(text, "~v") {
		text = vouchedText.ReplaceAllString(text, "$1")
	}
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
	// An idle device has only a cursor and a checksum, and the regular expression would be much of its poll's cost.
	digits, checksum, hasChecksum := strings.Cut(text[1:], "~")
	isChecksum := len(checksum) == 8 && strings.Trim(checksum, "0123456789abcdef") == ""
	if cursor, isNumber := parseNumber(digits); isNumber && hasChecksum == isChecksum {
		return position{cursor: cursor, checksum: checksum, resume: text}, true
	}
	parts := resumeText.FindStringSubmatch(text)
	if parts == nil || strings.Count(text, ".") > resumeRangesMax {
		return position{}, false
	}
	isValid = true
	number := func(digits string) int64 {
		parsed, isInRange := parseNumber(cmp.Or(digits, "0"))
		isValid = isValid && isInRange
		return parsed
	}
	found = position{cursor: number(parts[1]), checksum: parts[3], purged: number(parts[4]), resume: text}
	found.skip = skip{number(parts[5]), time.UnixMilli(number(parts[6]))}
	last, total := found.cursor, int64(0)
	for _, part := range strings.Split(parts[2], ".")[1:] {
		skippedText, countText, _ := strings.Cut(part, "-")
		skipped, count := number(skippedText), number(countText)
		if total += count; skipped > math.MaxInt64-last-count || total > sentRowsMax {
			return position{}, false
		}
		last += skipped + count
		found.early = append(found.early, numberRange{last - count + 1, last})
	}
	return found, isValid
}

// resumeOf takes at most sentRowsMax early numbers, all above the cursor, in ascending order.
func resumeOf(at position) string {
	text, before := strconv.AppendInt(append(make([]byte, 0, 32), 'r'), at.cursor, 10), at.cursor
	for _, it := range at.early[:min(len(at.early), resumeRangesMax)] {
		text = fmt.Appendf(text, ".%d-%d", it.first-before-1, it.last-it.first+1)
		before = it.last
	}
	text = append(append(text, '~'), at.checksum...)
	if at.purged > at.cursor {
		text = fmt.Appendf(text, "~p%d", at.purged)
	}
	if at.skip.upTo > 0 && len(at.early) <= resumeRangesMax {
		text = fmt.Appendf(text, "~s%d-%d", at.skip.upTo, at.skip.until.UnixMilli())
	}
	return string(text)
}

// parseNumber accepts up to digitsMax decimal digits of a number from 0 to 2^63-1.
func parseNumber(text string) (number int64, isValid bool) {
	parsed, err := strconv.ParseUint(text, 10, 63)
	return int64(parsed), err == nil && len(text) <= digitsMax
}

// restartError is an ErrCursorAhead whose text names another reason to start again.
type restartError string

func (e restartError) Error() string {
	return "seqsvr: " + string(e) + ": the device must discard its rows, and start from 0"
}

func (restartError) Unwrap() error { return ErrCursorAhead }
