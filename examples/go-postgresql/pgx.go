package recipes

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"seqsvr"
)

// Pgx holds the recipes for pgx.
type Pgx struct {
	Client *seqsvr.Client
	DB     *pgxpool.Pool
	// Upsert runs your statement, which must keep the row's higher number, like Save in gorm.go.
	Upsert func(ctx context.Context, tx pgx.Tx, m Message, seq int64) error
}

// Transaction runs work in a new transaction, and settles its writes after the commit.
func (s Pgx) Transaction(ctx context.Context, work func(context.Context, pgx.Tx) error) error {
	begin := func(ctx context.Context, run func(pgx.Tx) error) error { return pgx.BeginFunc(ctx, s.DB, run) }
	return seqsvr.Transaction(seqsvr.Independent(ctx), begin, work) // It is never part of an outer transaction.
}

// Send stores a message in a transaction of its own, and returns its number.
func (s Pgx) Send(ctx context.Context, m Message) (seq int64, err error) {
	err = s.Transaction(ctx, func(ctx context.Context, tx pgx.Tx) error {
		seq, err = s.Client.Write(ctx, seqsvr.Key(m.Inbox), func(seq int64) error { return s.Upsert(ctx, tx, m, seq) })
		return err
	})
	return seq, err
}

// SendAndCommit is for a transaction that no single function encloses. It uses Reserve, which ignores Transaction and
// the visibility check. The caller must defer tx.Rollback(ctx) after Begin, so that tx also ends if Reserve fails.
func (s Pgx) SendAndCommit(ctx context.Context, tx pgx.Tx, m Message) (int64, error) {
	reservation, err := s.Client.Reserve(ctx, seqsvr.Key(m.Inbox))
	if err != nil {
		return 0, err
	}
	if err := s.Upsert(ctx, tx, m, reservation.Seqs[0]); err != nil {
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
