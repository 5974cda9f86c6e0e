package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	pageSize   = 500
	membersMax = 1000

	// The lock lets several backends start at once.
	schema = `SELECT pg_advisory_xact_lock(1);
		CREATE TABLE IF NOT EXISTS members (chat_group text, user_id bigint, PRIMARY KEY (chat_group, user_id));
		CREATE TABLE IF NOT EXISTS messages (
			user_id bigint, sender bigint, id text, recipient bigint NOT NULL, chat_group text NOT NULL,
			body text NOT NULL, seq bigint NOT NULL, place bigint NOT NULL,
			sent_at timestamptz NOT NULL DEFAULT clock_timestamp(),
			PRIMARY KEY (user_id, sender, id), UNIQUE (user_id, seq))`
	addMember    = `INSERT INTO members VALUES ($1, $2) ON CONFLICT DO NOTHING`
	removeMember = `DELETE FROM members WHERE chat_group = $1 AND user_id = $2`

	// upsert stores a message under the numbers in "taken". A resend raises seq, because devices may have passed the
	// first number, and keeps place. GREATEST keeps a delayed attempt from moving the message back behind a cursor.
	// ORDER BY keeps two resends from deadlocking.
	upsert = `INSERT INTO messages AS old (user_id, sender, id, recipient, chat_group, body, seq, place)
		SELECT user_id, @from, @id, @to, @group, @text, seq, seq FROM taken ORDER BY user_id
		ON CONFLICT (user_id, sender, id) DO UPDATE SET seq = GREATEST(old.seq, excluded.seq)`
)

// draft is what a device sends. It chooses the id, and repeats it in every resend.
type draft struct {
	ID    string `json:"id"`
	From  int64  `json:"from"`
	To    int64  `json:"to,omitempty"`
	Group string `json:"group,omitempty"`
	Text  string `json:"text"`
}

// message is what a device gets. It sorts by Place, and replaces a message with the same sender and id.
type message struct {
	draft
	Seq    int64     `json:"-"`
	Place  int64     `json:"place,string"`
	SentAt time.Time `json:"sentAt"`
}

// page is saved as a whole: the messages together with the cursor.
type page struct {
	Messages []message `json:"messages"`
	Cursor   string    `json:"cursor"`
}

func openDatabase(ctx context.Context, url string) (*pgxpool.Pool, error) {
	db, err := pgxpool.New(ctx, url)
	if err == nil {
		_, err = db.Exec(ctx, schema)
	}
	return db, err
}

func (it draft) args(users, seqs []int64) pgx.NamedArgs {
	return pgx.NamedArgs{
		"id": it.ID, "from": it.From, "to": it.To, "group": it.Group, "text": it.Text, "users": users, "seqs": seqs,
	}
}

// recipientsOf includes the sender, whose other devices need the message too.
func recipientsOf(ctx context.Context, db *pgxpool.Pool, it draft) ([]int64, error) {
	if it.Group == "" {
		return slices.Compact([]int64{it.From, it.To}), nil
	}
	rows, _ := db.Query(ctx, `SELECT user_id FROM members WHERE chat_group = $1`, it.Group)
	users, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	if err == nil && (!slices.Contains(users, it.From) || len(users) > membersMax) {
		err = fmt.Errorf("%w: %q must have the sender and at most %d members", errInvalid, it.Group, membersMax)
	}
	return users, err
}

// readMessages returns the user's first messages above after.
func readMessages(ctx context.Context, db *pgxpool.Pool, user, after int64, limit int) ([]message, error) {
	rows, _ := db.Query(ctx, `SELECT id, sender, recipient, chat_group, body, seq, place, sent_at FROM messages
		WHERE user_id = $1 AND seq > $2 ORDER BY seq LIMIT $3`, user, after, limit)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[message])
}
