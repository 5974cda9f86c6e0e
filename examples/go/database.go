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
// It always stores the text, because skipping a write with a lower number would drop a concurrent edit.
func (db *database) upsert(id string, next row) {
	db.lock.Lock()
	defer db.lock.Unlock()
	if db.rows == nil {
		db.rows = map[string]row{}
	}
	db.rows[id] = row{max(db.rows[id].seq, next.seq), next.text}
}

// read has an upper bound because this example never edits. Otherwise omit it, and replace records by id.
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
