package main

import (
	"cmp"
	"context"
	"errors"
	"log"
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
	rows []row
}

type transaction struct{ pending []row }

// begin commits only if run succeeds.
func (db *database) begin(_ context.Context, run func(*transaction) error) error {
	var tx transaction
	if err := run(&tx); err != nil {
		log.Print("rolled back")
		return err
	}
	db.lock.Lock()
	defer db.lock.Unlock()
	db.rows = append(db.rows, tx.pending...)
	return nil
}

func (tx *transaction) insert(next row) error {
	if next.text == "" {
		return errors.New("the text is empty")
	}
	tx.pending = append(tx.pending, next)
	return nil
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
