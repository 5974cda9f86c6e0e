package main

import (
	"cmp"
	"slices"
	"sync"
)

type row struct {
	seq  int64
	text string
}

// database stands for yours.
type database struct {
	lock sync.Mutex
	rows map[string]row
}

// upsert keeps the higher number, or a delayed attempt would move the record behind a cursor.
func (db *database) upsert(id string, next row) {
	db.lock.Lock()
	defer db.lock.Unlock()
	if db.rows == nil {
		db.rows = map[string]row{}
	}
	if next.seq > db.rows[id].seq {
		db.rows[id] = next
	}
}

func (db *database) read(after, upTo int64) (rows []row) {
	db.lock.Lock()
	defer db.lock.Unlock()
	for _, row := range db.rows {
		if after < row.seq && row.seq <= upTo {
			rows = append(rows, row)
		}
	}
	slices.SortFunc(rows, func(a, b row) int { return cmp.Compare(a.seq, b.seq) })
	return rows
}
