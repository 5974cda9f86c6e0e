package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"seqsvr"
)

const (
	pageSize   = 500
	membersMax = 1000
	// After replyTimeout, pgx cancels a statement and closes its connection. PgBouncer refuses a statement_timeout.
	replyTimeout = 8 * time.Second
	// probeEvery paces the keepalives and limits the pings that find the connections to a vanished database.
	probeEvery = 2 * time.Second

	// The lock lets several backends start at once.
	schema = `SELECT pg_advisory_xact_lock(1);
		CREATE TABLE IF NOT EXISTS members (chat_group text, user_id bigint, PRIMARY KEY (chat_group, user_id));
		CREATE TABLE IF NOT EXISTS messages (
			user_id bigint, sender bigint, id text, recipient bigint NOT NULL, chat_group text NOT NULL,
			body text NOT NULL, seq bigint NOT NULL, place bigint NOT NULL,
			sent_at timestamptz NOT NULL DEFAULT clock_timestamp(),
			PRIMARY KEY (user_id, sender, id), UNIQUE (user_id, seq));
		ALTER TABLE messages ADD COLUMN IF NOT EXISTS is_deleted boolean NOT NULL DEFAULT false;
		ALTER TABLE messages ADD COLUMN IF NOT EXISTS read_up_to bigint, ADD COLUMN IF NOT EXISTS read_early bigint[];
		CREATE TABLE IF NOT EXISTS subscribers (channel text, user_id bigint, PRIMARY KEY (user_id, channel));
		CREATE TABLE IF NOT EXISTS posts (
			channel text, sender bigint, id text, body text NOT NULL, is_deleted boolean NOT NULL DEFAULT false,
			seq bigint NOT NULL, place bigint NOT NULL, sent_at timestamptz NOT NULL DEFAULT clock_timestamp(),
			PRIMARY KEY (channel, sender, id), UNIQUE (channel, seq));
		CREATE TABLE IF NOT EXISTS users (id bigint PRIMARY KEY, is_active boolean NOT NULL DEFAULT true)`
	addMember    = `INSERT INTO members VALUES ($1, $2) ON CONFLICT DO NOTHING`
	removeMember = `DELETE FROM members WHERE chat_group = $1 AND user_id = $2`

	// upsert stores a message under the numbers in "taken". A resend raises seq, because devices may have passed the
	// first number, and keeps place. GREATEST keeps a delayed attempt from moving the message back behind a cursor.
	// ORDER BY keeps two resends from deadlocking.
	upsert = `INSERT INTO messages AS old (user_id, sender, id, recipient, chat_group, body, seq, place)
		SELECT user_id, @from, @id, @to, @group, @text, seq, seq FROM taken ORDER BY user_id
		ON CONFLICT (user_id, sender, id) DO UPDATE SET seq = GREATEST(old.seq, excluded.seq)`
	// change edits or deletes. A tombstone stays one. A condition on seq instead of GREATEST would drop a change that
	// commits after one with a higher number. It locks the rows in the same order as upsert.
	change = `UPDATE messages AS old SET seq = GREATEST(old.seq, taken.seq), is_deleted = is_deleted OR @deleted,
			body = CASE WHEN is_deleted OR @deleted THEN '' ELSE @text END
		FROM (SELECT taken.* FROM taken JOIN messages USING (user_id) WHERE sender = @from AND id = @id
			ORDER BY user_id FOR UPDATE OF messages) AS taken
		WHERE old.user_id = taken.user_id AND sender = @from AND id = @id`
)

// draft is what a device sends. It chooses the id, and repeats it in every resend.
type draft struct {
	ID      string `json:"id"`
	From    int64  `json:"from"`
	To      int64  `json:"to,omitempty"`
	Group   string `json:"group,omitempty"`
	Channel string `json:"channel,omitempty"`
	Text    string `json:"text"`
	// IsDeleted turns an edit into a deletion. Devices then get the message without its text.
	IsDeleted bool `json:"deleted,omitempty"`
}

// message is what a device gets. It sorts by Place, and replaces a message with the same sender and id.
type message struct {
	draft
	Seq    int64     `json:"-"`
	Place  int64     `json:"place,string"`
	SentAt time.Time `json:"sentAt"`
	// Read is set if this row is no message, but the user's position in the conversation that its id names.
	Read *position `json:"read,omitempty"`
}

// page is what a device gets for a channel. It saves the rows together with Resume.
type page struct {
	seqsvr.Page[message]
	Channel string `json:"channel,omitempty"`
}

func openDatabase(ctx context.Context, url string) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	probes := net.KeepAliveConfig{Enable: true, Idle: probeEvery, Interval: probeEvery, Count: 3}
	config.ConnConfig.DialFunc = (&net.Dialer{KeepAliveConfig: probes}).DialContext
	config.ConnConfig.ConnectTimeout, config.PingTimeout = replyTimeout, probeEvery
	if err := adaptToPooler(ctx, config.ConnConfig); err != nil {
		return nil, err
	}
	db, err := pgxpool.NewWithConfig(ctx, config)
	if err == nil {
		_, err = db.Exec(ctx, schema)
	}
	return db, err
}

// adaptToPooler turns named statements off behind a pooler, because PgBouncer before 1.21 has none.
// A pooler announces another process id than that of the database's session.
func adaptToPooler(ctx context.Context, config *pgx.ConnConfig) error {
	db, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	var pid uint32
	err = db.QueryRow(ctx, `SELECT pg_backend_pid()`, pgx.QueryExecModeExec).Scan(&pid)
	if pid != db.PgConn().PID() {
		config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	}
	return errors.Join(err, db.Close(ctx))
}

// findUser returns the id of an active user. This example registers and trusts everyone: check the session here.
func findUser(ctx context.Context, db *pgxpool.Pool, named int64) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	isActive := true
	err := db.QueryRow(ctx, `SELECT is_active FROM users WHERE id = $1`, named).Scan(&isActive)
	if errors.Is(err, pgx.ErrNoRows) {
		_, err = db.Exec(ctx, `INSERT INTO users (id) VALUES ($1) ON CONFLICT DO NOTHING`, named)
	}
	if err == nil && !isActive {
		err = errForbidden
	}
	return named, err
}

// store runs one statement, which commits by itself.
func store(ctx context.Context, db *pgxpool.Pool, statement string, args pgx.NamedArgs) error {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	result, err := db.Exec(ctx, statement, args)
	if err == nil && result.RowsAffected() == 0 {
		err = errUnknownMessage
	}
	return err
}

func (it draft) args() pgx.NamedArgs {
	return pgx.NamedArgs{
		"id": it.ID, "from": it.From, "to": it.To, "group": it.Group, "text": it.Text, "deleted": it.IsDeleted,
		"channel": it.Channel,
	}
}

// recipientsOf includes the sender, whose other devices need the message too.
func recipientsOf(ctx context.Context, db *pgxpool.Pool, it draft) ([]int64, error) {
	if it.Group == "" {
		return slices.Compact([]int64{it.From, it.To}), nil
	}
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	rows, _ := db.Query(ctx, `SELECT user_id FROM members WHERE chat_group = $1`, it.Group)
	users, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	if err == nil && (!slices.Contains(users, it.From) || len(users) > membersMax) {
		err = fmt.Errorf("%w: %q must have the sender and at most %d members", errInvalid, it.Group, membersMax)
	}
	return users, err
}

// readMessages returns the user's first messages above after.
func readMessages(ctx context.Context, db *pgxpool.Pool, user, after int64, limit int) ([]message, error) {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	rows, _ := db.Query(ctx, `SELECT id, sender, recipient, chat_group, '', body, is_deleted, seq, place, sent_at,
			CASE WHEN read_up_to IS NOT NULL THEN json_build_object('upTo', read_up_to::text, 'early', read_early::text[]) END
		FROM messages WHERE user_id = $1 AND seq > $2 ORDER BY seq LIMIT $3`, user, after, limit)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[message])
}
