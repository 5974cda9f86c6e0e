package main

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"seqsvr"
)

// These are the recipes for pgx. The README of clients/go links here, so users copy this code.
// A server holds the client and a *pgxpool.Pool, and upsert keeps the higher number, like save in gorm.go.

// transaction runs work in a new transaction, and settles its writes after the commit.
func (s server) transaction(ctx context.Context, work func(context.Context, pgx.Tx) error) error {
	begin := func(ctx context.Context, run func(pgx.Tx) error) error { return pgx.BeginFunc(ctx, s.db, run) }
	return seqsvr.Transaction(seqsvr.Independent(ctx), begin, work) // It is never part of an outer transaction.
}

func (s server) send(ctx context.Context, m message) (seq int64, err error) {
	err = s.transaction(ctx, func(ctx context.Context, tx pgx.Tx) error {
		seq, err = s.client.Write(ctx, seqsvr.Key(m.Inbox), func(seq int64) error { return upsert(ctx, tx, m, seq) })
		return err
	})
	return seq, err
}

// sendAndCommit is for a transaction that no single function encloses. It uses Reserve, which ignores Transaction and
// the visibility check. The caller must defer tx.Rollback(ctx) after Begin, so that tx also ends if Reserve fails.
func (s server) sendAndCommit(ctx context.Context, tx pgx.Tx, m message) (int64, error) {
	reservation, err := s.client.Reserve(ctx, seqsvr.Key(m.Inbox))
	if err != nil {
		return 0, err
	}
	if err := upsert(ctx, tx, m, reservation.Seqs[0]); err != nil {
		if tx.Rollback(ctx) == nil {
			err = errors.Join(err, reservation.Cancel(ctx))
		}
		return 0, err
	}
	if err := tx.Commit(ctx); err != nil {
		return 0, err // The outcome is unknown, so the reservation must expire.
	}
	return reservation.Seqs[0], reservation.Settle(ctx) // After ErrLate, send it again.
}
