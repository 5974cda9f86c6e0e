package main

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// received lists the messages that a user has got from others.
	received = `SELECT CASE WHEN chat_group = '' THEN 'users/' || sender ELSE 'groups/' || chat_group END AS conversation,
			place FROM messages WHERE user_id = @user AND sender <> @user AND NOT is_deleted AND read_up_to IS NULL
		UNION ALL
		SELECT 'channels/' || channel, place
		FROM subscribers JOIN posts USING (channel) WHERE user_id = @user AND sender <> @user AND NOT is_deleted`

	// markRead saves a position as a row of the user's inbox, so that the other devices get it like a message.
	// Two positions merge in any order, so a device that was offline cannot move one back.
	// A position stops at the conversation's last message, because one that is too high would hide later messages.
	markRead = `INSERT INTO messages AS old
			(user_id, sender, id, recipient, chat_group, body, seq, place, read_up_to, read_early)
		SELECT user_id, 0, 'read/' || @conversation, 0, '', '', seq, seq, LEAST(@upTo::text::bigint,
			(SELECT COALESCE(max(place), 0) FROM (` + received + `) AS received WHERE conversation = @conversation)),
			@early::text[]::bigint[] FROM taken
		ON CONFLICT (user_id, sender, id) DO UPDATE SET seq = GREATEST(old.seq, excluded.seq),
			read_up_to = GREATEST(old.read_up_to, excluded.read_up_to),
			read_early = ARRAY(SELECT DISTINCT place FROM unnest(old.read_early || excluded.read_early) AS place
				WHERE place > GREATEST(old.read_up_to, excluded.read_up_to))`

	// countUnread counts rows, because numbers have gaps. It compares place, because an edit raises seq.
	countUnread = `SELECT conversation, count(*) FROM (` + received + `) AS received
		LEFT JOIN messages AS seen ON seen.user_id = @user AND seen.sender = 0 AND seen.id = 'read/' || conversation
		WHERE received.place > COALESCE(read_up_to, 0) AND received.place <> ALL(COALESCE(read_early, '{}'))
		GROUP BY conversation`
)

// position says which messages of a conversation a user has read. The highest place would not do, because a slower
// writer can still commit below it.
type position struct {
	// UpTo is the device's cursor for the inbox or the channel.
	UpTo string `json:"upTo"`
	// Early has the place of each message above that cursor that the device has shown.
	Early []string `json:"early"`
}

// badgesOf returns the number of unread messages in each conversation that has some.
func badgesOf(ctx context.Context, db *pgxpool.Pool, user int64) (map[string]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	badges := map[string]int64{}
	var conversation string
	var count int64
	rows, _ := db.Query(ctx, countUnread, pgx.NamedArgs{"user": user})
	_, err := pgx.ForEachRow(rows, []any{&conversation, &count}, func() error {
		badges[conversation] = count
		return nil
	})
	return badges, err
}
