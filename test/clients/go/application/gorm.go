package main

import (
	"context"
	"database/sql"
	"errors"
	"slices"

	"gorm.io/gorm"
	"seqsvr"
)

type service struct {
	client  *seqsvr.Client
	db      *gorm.DB
	inboxes *seqsvr.Feed[string, message]
}

// These are the recipes for GORM on PostgreSQL. The README of clients/go links here, so users copy this code.

// save sends, edits or deletes a message. If it is late, it runs again, so the upsert keeps the higher number.
func (s service) save(db *gorm.DB, m message) error {
	_, err := s.client.WriteRepeatable(db.Statement.Context, seqsvr.Key(m.Inbox), func(seq int64) error {
		return db.Exec(`INSERT INTO messages (inbox, id, seq, body, deleted) VALUES (?, ?, ?, ?, ?)
			ON CONFLICT (inbox, id) DO UPDATE SET seq = GREATEST(messages.seq, excluded.seq),
			body = excluded.body, deleted = excluded.deleted`, m.Inbox, m.ID, seq, m.Body, m.Deleted).Error
	})
	return err
}

func (s service) saveOne(ctx context.Context, m message) error {
	return s.save(s.db.WithContext(ctx), m) // A plain Write: the statement commits by itself.
}

func (s service) saveBoth(ctx context.Context, a, b message) error {
	return s.transaction(s.db.WithContext(ctx), func(tx *gorm.DB) error { // Settles both after the commit.
		return errors.Join(s.save(tx, a), s.save(tx, b))
	})
}

// transaction replaces db.Transaction. Call it with s.db.WithContext(ctx), or with tx for a savepoint.
func (s service) transaction(db *gorm.DB, work func(tx *gorm.DB) error) error {
	begin := func(_ context.Context, run func(*gorm.DB) error) error { return db.Transaction(run) }
	return seqsvr.Transaction(db.Statement.Context, begin, func(ctx context.Context, tx *gorm.DB) error {
		return work(tx.WithContext(ctx))
	})
}

// renumberIfLate gives a message a new number if its transaction committed so late that readers may have passed it.
// Call it for each message that the transaction wrote, unless the table has the mark. Do NOT repeat the transaction:
// it has committed, and the variables that it set are valid.
func (s service) renumberIfLate(ctx context.Context, m message, txErr error) error {
	late, isLate := errors.AsType[*seqsvr.LateCommitError](txErr)
	if !isLate {
		return txErr
	}
	if !slices.Contains(late.Counters, seqsvr.Key(m.Inbox)) {
		return nil
	}
	_, err := s.client.WriteRepeatable(ctx, seqsvr.Key(m.Inbox), func(seq int64) error {
		const update = `UPDATE messages SET seq = GREATEST(seq, ?) WHERE inbox = ? AND id = ?`
		return s.db.WithContext(ctx).Exec(update, seq, m.Inbox, m.ID).Error
	})
	return err
}

// configFor turns on the visibility check in development, which finds a Write inside a forgotten transaction.
// Create the client with configFor(true, checks).New(rdb). checks must be a pool that writers do not use.
func configFor(isDevelopment bool, checks *sql.DB) (config seqsvr.Config) {
	if isDevelopment {
		config.IsVisible = func(ctx context.Context, inbox seqsvr.Counter, seq int64) (found bool, err error) {
			const query = `SELECT EXISTS (SELECT 1 FROM messages WHERE inbox = $1 AND seq >= $2)`
			err = checks.QueryRowContext(ctx, query, inbox.Name(), seq).Scan(&found)
			return found, err
		}
	}
	return config
}

type tenantKey struct{}

// tenantOptions returns the options of a feed under row-level security. An unshared Read gets the context of its
// request, Sync or Follow, so put the tenant into that context.
func tenantOptions(db *gorm.DB) seqsvr.FeedOptions[string, message] {
	return seqsvr.FeedOptions[string, message]{ // Never Shared.
		Read: func(ctx context.Context, inbox string, after int64, limit int) (rows []message, err error) {
			tenant, ok := ctx.Value(tenantKey{}).(string)
			if !ok {
				return nil, errors.New("a read needs a tenant")
			}
			err = db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
				if err := tx.Exec("SELECT set_config('app.tenant', ?, true)", tenant).Error; err != nil {
					return err
				}
				return tx.Where("inbox = ? AND seq > ?", inbox, after).Order("seq").Limit(limit).Find(&rows).Error
			})
			return rows, err
		},
		Seq: func(m message) int64 { return m.Seq },
	}
}
