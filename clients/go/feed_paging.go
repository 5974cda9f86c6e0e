package seqsvr

import (
	"slices"
	"strconv"
)

const (
	// rowsPerNumberMax limits the rows that share a number, because a page cannot end between them.
	rowsPerNumberMax = 10_000
	// earlyRowsMax limits the rows that a device receives above its cursor. Further rows wait for the cursor.
	earlyRowsMax = 2_000
	limitGrowth  = 4
)

// Page is what a device receives. It replaces its rows by id, and saves them together with the cursor.
type Page[Row any] struct {
	// Rows are ordered by number. Those above Cursor are early, and come again when the cursor passes them.
	Rows []Row `json:"rows"`
	// Cursor is a decimal string, to pass to the next call.
	Cursor string `json:"cursor"`
	// More tells the device to ask again immediately.
	More bool `json:"more"`
}

// paging turns the results of one device's reads into pages.
type paging[Row any] struct {
	size    int
	isEarly bool
	seqOf   func(Row) int64
	cursor  int64
	// sent has the number of each row above the cursor that the device has received, in ascending order.
	sent []int64
	// hasRest is true if the last page has left out rows that the device may receive now.
	hasRest bool
}

func (p *paging[Row]) acceptsEarlyRows() bool { return p.isEarly && len(p.sent) < earlyRowsMax }

// page scans until it has a complete number to send, and moves the cursor no further than safe.
func (p *paging[Row]) page(safe int64, scan func(limit int) ([]Row, int64, error)) (Page[Row], error) {
	// The extra row shows whether the last number of a full page is complete.
	for limit := len(p.sent) + p.size + 1; ; limit = min(limit*limitGrowth, rowsPerNumberMax+1) {
		result, cutOff, err := scan(limit)
		if err != nil {
			return Page[Row]{}, err
		}
		rows, leftOut := p.take(result, cutOff, safe)
		isRestDue := leftOut > 0 && (leftOut <= safe || p.acceptsEarlyRows())
		if len(rows) == 0 && isRestDue && (leftOut <= safe || limit <= earlyRowsMax) {
			if limit > rowsPerNumberMax {
				return Page[Row]{}, invalid("at most %d rows may share a number, but more have the number %d: "+
					"give them new numbers, 500 rows at a time", rowsPerNumberMax, leftOut)
			}
			continue
		}
		if leftOut > 0 {
			safe = min(safe, leftOut-1)
		}
		more := isRestDue && safe > p.cursor
		p.cursor, p.hasRest = safe, more || (isRestDue && len(rows) > 0)
		p.sent = slices.DeleteFunc(p.sent, func(seq int64) bool { return seq <= safe })
		return Page[Row]{rows, strconv.FormatInt(safe, 10), more}, nil
	}
}

// take returns the rows to send, and the first number that it or the scan has left out, or 0 at the end of the table.
func (p *paging[Row]) take(result []Row, cutOff, safe int64) (rows []Row, leftOut int64) {
	rows = []Row{}
	for count := 0; len(result) > 0; result = result[count:] {
		seq := p.seqOf(result[0])
		if seq == cutOff {
			break
		}
		if count = slices.IndexFunc(result, func(row Row) bool { return p.seqOf(row) != seq }); count < 0 {
			count = len(result)
		}
		at, isSent := slices.BinarySearch(p.sent, seq)
		switch isEarly := seq > safe; {
		case isEarly && isSent:
			continue
		case isEarly && !p.acceptsEarlyRows(), len(rows) > 0 && len(rows)+count > p.size:
			return rows, seq
		case isEarly:
			p.sent = slices.Insert(p.sent, at, slices.Repeat([]int64{seq}, count)...)
		}
		rows = append(rows, result[:count]...)
	}
	return rows, cutOff
}

func (p *paging[Row]) check(result []Row, after int64, limit int) error {
	if len(result) > limit {
		return invalid("Read must return at most its limit of %d rows, got %d", limit, len(result))
	}
	last := after
	for _, row := range result {
		seq := p.seqOf(row)
		if seq <= after || seq < last {
			return invalid("Read must return rows above %d, ordered by number, got %d after %d", after, seq, last)
		}
		last = seq
	}
	return nil
}
