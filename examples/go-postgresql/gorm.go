package recipes

import (
	"context"
	"database/sql"
	"errors"
	"slices"

	"gorm.io/gorm"
	"seqsvr"
)

// Gorm holds the recipes for GORM.
type Gorm struct {
	Client *seqsvr.Client
	DB     *gorm.DB
}

// Save sends, edits or deletes a message. If it is late, it runs again, so the upsert keeps the higher number.
func (s Gorm) Save(db *gorm.DB, m Message) error {
	_, err := s.Client.WriteRepeatable(db.Statement.Context, seqsvr.Key(m.Inbox), func(seq int64) error {
		return db.Exec(`INSERT INTO messages (inbox, id, seq, body, deleted) VALUES (?, ?, ?, ?, ?)
			ON CONFLICT (inbox, id) DO UPDATE SET seq = GREATEST(messages.seq, excluded.seq),
			body = excluded.body, deleted = excluded.deleted`, m.Inbox, m.ID, seq, m.Body, m.Deleted).Error
	})
	return err
}

// SaveOne needs no transaction, because its statement commits by itself.
func (s Gorm) SaveOne(ctx context.Context, m Message) error {
	return s.Save(s.DB.WithContext(ctx), m)
}

// SaveBoth stores two messages in one transaction, and settles both numbers after the commit.
func (s Gorm) SaveBoth(ctx context.Context, a, b Message) error {
	return s.Transaction(s.DB.WithContext(ctx), func(tx *gorm.DB) error {
		return errors.Join(s.Save(tx, a), s.Save(tx, b))
	})
}

// Transaction replaces db.Transaction. Call it with s.DB.WithContext(ctx), or with tx for a savepoint.
func (s Gorm) Transaction(db *gorm.DB, work func(tx *gorm.DB) error) error {
	begin := func(_ context.Context, run func(*gorm.DB) error) error { return db.Transaction(run) }
	return seqsvr.Transaction(db.Statement.Context, begin, func(ctx context.Context, tx *gorm.DB) error {
		return work(tx.WithContext(ctx))
	})
}

// RenumberIfLate gives a message a new number if its transaction committed so late that readers may have passed it.
// Call it for each message that the transaction wrote, unless the table has the mark. Do not repeat the transaction:
// it has committed, and the variables that it set are valid.
func (s Gorm) RenumberIfLate(ctx context.Context, m Message, txErr error) error {
	late, isLate := errors.AsType[*seqsvr.LateCommitError](txErr)
	if !isLate {
		return txErr
	}
	if !slices.Contains(late.Counters, seqsvr.Key(m.Inbox)) {
		return nil
	}
	_, err := s.Client.WriteRepeatable(ctx, seqsvr.Key(m.Inbox), func(seq int64) error {
		const update = `UPDATE messages SET seq = GREATEST(seq, ?) WHERE inbox = ? AND id = ?`
		return s.DB.WithContext(ctx).Exec(update, seq, m.Inbox, m.ID).Error
	})
	return err
}

// ConfigFor turns on the visibility check in development, which finds a Write inside a forgotten transaction.
// Create the client with ConfigFor(true, checks).New(rdb). checks must be a pool that writers do not use.
func ConfigFor(isDevelopment bool, checks *sql.DB) (config seqsvr.Config) {
	if isDevelopment {
		config.IsVisible = func(ctx context.Context, inbox seqsvr.Counter, seq int64) (found bool, err error) {
			const query = `SELECT EXISTS (SELECT 1 FROM messages WHERE inbox = $1 AND seq >= $2)`
			err = checks.QueryRowContext(ctx, query, inbox.Name(), seq).Scan(&found)
			return found, err
		}
	}
	return config
}

// TenantKey is the key of the tenant's name in a context.
type TenantKey struct{}

// TenantOptions returns the options of a feed under row-level security. An unshared Read gets the context of its
// request, Sync or Follow, so put the tenant into that context. Never set Shared, because one read would then serve
// several tenants.
func TenantOptions(db *gorm.DB) seqsvr.FeedOptions[string, Message] {
	return seqsvr.FeedOptions[string, Message]{
		Read: func(ctx context.Context, inbox string, after int64, limit int) (rows []Message, err error) {
			tenant, ok := ctx.Value(TenantKey{}).(string)
			if !ok { // An empty result would make the device skip its rows.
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
		Seq: func(m Message) int64 { return m.Seq },
	}
}
