package main

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"seqsvr"
)

// go.suite.ts checks that the README of clients/go shows this code unchanged.

func (s server) transaction(ctx context.Context, work func(context.Context, pgx.Tx) error) error {
	return s.client.Scope(seqsvr.Independent(ctx), func(ctx context.Context) error {
		tx, err := s.db.Begin(ctx) // This is always a new transaction, so it joins no outer scope.
		if err != nil {
			return errors.Join(seqsvr.ErrRolledBack, err)
		}
		defer tx.Rollback(ctx)
		if err = work(ctx, tx); err == nil {
			return tx.Commit(ctx)
		}
		if tx.Rollback(context.WithoutCancel(ctx)) == nil {
			return errors.Join(seqsvr.ErrRolledBack, err)
		}
		return err
	})
}

func (s server) sendInScope(ctx context.Context, m message) (seq int64, err error) {
	err = s.transaction(ctx, func(ctx context.Context, tx pgx.Tx) error {
		seq, err = s.client.Write(ctx, seqsvr.Key(m.Inbox), func(seq int64) error { return upsert(ctx, tx, m, seq) })
		return err
	})
	return seq, err
}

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
