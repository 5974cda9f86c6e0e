package main

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"seqsvr"
)

// go.suite.ts checks that the README of clients/go shows this code unchanged.

func (s server) send(ctx context.Context, m message) (int64, error) {
	return s.client.Write(ctx, seqsvr.Key(m.Inbox), func(seq int64) error {
		tx, err := s.db.Begin(ctx)
		if err != nil {
			return errors.Join(seqsvr.ErrRolledBack, err)
		}
		defer tx.Rollback(ctx)
		if err = upsert(ctx, tx, m, seq); err == nil {
			return tx.Commit(ctx)
		}
		if tx.Rollback(ctx) == nil {
			return errors.Join(seqsvr.ErrRolledBack, err)
		}
		return err
	})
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

func (s server) sync(ctx context.Context, inbox string, after int64) (page, error) {
	upTo, err := s.client.Stable(ctx, seqsvr.Key(inbox), after)
	if err != nil {
		return page{}, err
	}
	return s.read(ctx, inbox, after, upTo) // WHERE seq > after AND seq <= upTo
}
