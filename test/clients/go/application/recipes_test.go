package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"gorm.io/gorm"
	"recipes"
	"seqsvr"
)

// These tests need the cluster and the database of go.suite.ts.

const patience = time.Minute

var withPgx, withGorm = func() (server, service) {
	checks := must(sql.Open("pgx", ""))
	checks.SetMaxOpenConns(2)
	return connect(recipes.ConfigFor(true, checks))
}()

func TestTheCheckRejectsEveryWrongWriteAndNoRightOne(t *testing.T) {
	ctx, s, db := t.Context(), withGorm, withGorm.DB.WithContext(t.Context())
	unscoped := func(m message) error { return db.Transaction(func(tx *gorm.DB) error { return s.Save(tx, m) }) }
	for name, write := range map[string]func(message) error{
		"no scope": unscoped,
		"wrong context": func(m message) error {
			return s.Client.Scope(ctx, func(context.Context) error { return unscoped(m) })
		},
		"dry run": func(m message) error { return s.Save(db.Session(&gorm.Session{DryRun: true}), m) },
	} {
		expect(t, name, countRejected(t, write), 200)
	}
	for name, write := range map[string]func(message) error{
		"plain": func(m message) error { return s.SaveOne(ctx, m) },
		"scope": func(m message) error { return s.SaveBoth(ctx, m, newMessage()) },
		"GORM":  func(m message) error { _, err := s.post(ctx, m); return err },
		"pgx":   func(m message) error { _, err := withPgx.Send(ctx, m); return err },
	} {
		expect(t, name, countRejected(t, write), 0)
	}
}

func TestADuplicateKeyDoesNotHoldReaders(t *testing.T) {
	expectRollback(t, `INSERT INTO messages (inbox, id) VALUES ('a', 'a'), ('a', 'a')`, "23505")
}

func TestASerializationFailureAtTheCommitDoesNotHoldReaders(t *testing.T) {
	must(withPgx.DB.Exec(t.Context(), `CREATE TABLE conflicts (id int);
		CREATE FUNCTION conflict() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE serialization_failure; END';
		CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON conflicts
			INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION conflict()`))
	expectRollback(t, `INSERT INTO conflicts VALUES (1)`, "40001")
}

func TestACallerThatHangsUpDoesNotHoldReaders(t *testing.T) {
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	m := newMessage()
	err := withPgx.Transaction(ctx, func(ctx context.Context, tx pgx.Tx) error {
		_, err := withPgx.Client.Write(ctx, seqsvr.Key(m.Inbox), func(seq int64) error {
			m.Seq = seq
			hangUp()
			return upsert(ctx, tx, m, seq)
		})
		return err
	})
	expect(t, "cancelled", errors.Is(err, context.Canceled), true)
	expect(t, "stable", must(withPgx.Client.WaitStable(t.Context(), seqsvr.Key(m.Inbox), m.Seq-1, 3*time.Second)), m.Seq)
}

func expectRollback(t *testing.T, statement, state string) {
	ctx, client, inbox := t.Context(), withGorm.Client, seqsvr.Key(rand.Text())
	var taken int64
	expectFreed := func(err error) {
		t.Helper()
		expect(t, fmt.Sprint(err), strings.Contains(fmt.Sprint(err), state), true)
		expect(t, "stable", must(client.Stable(ctx, inbox, 0)), taken)
	}
	expectFreed(withGorm.Transaction(withGorm.DB, func(tx *gorm.DB) error {
		_, err := client.Write(tx.Statement.Context, inbox, func(seq int64) error {
			taken = seq
			return tx.Exec(statement).Error
		})
		return err
	}))
	expectFreed(withPgx.Transaction(ctx, func(ctx context.Context, tx pgx.Tx) error {
		_, err := client.Write(ctx, inbox, func(seq int64) error {
			taken = seq
			_, err := tx.Exec(ctx, statement)
			return err
		})
		return err
	}))
}

func TestAFailedCommitIsNotReportedAsARollback(t *testing.T) {
	s, m := withGorm, newMessage()
	// PostgreSQL refuses to commit after an error, which these functions ignore.
	for _, err := range []error{
		s.Transaction(s.DB, func(tx *gorm.DB) error {
			defer tx.Exec("SELECT 1/0")
			return errors.Join(s.Save(tx, m), tx.Take(&m).Error)
		}),
		withPgx.Transaction(t.Context(), func(ctx context.Context, tx pgx.Tx) error {
			tx.Exec(ctx, "SELECT 1/0")
			return nil
		}),
	} {
		expect(t, fmt.Sprint(err), errors.Is(err, pgx.ErrTxCommitRollback), true)
	}
	expect(t, "held", must(s.Client.Stable(t.Context(), seqsvr.Key(m.Inbox), 0)) < m.Seq, true)
}

func TestARolledBackSavepointLeavesTheOtherWritesToTheCommit(t *testing.T) {
	s, kept := withGorm, newMessage()
	expect(t, "commit", s.Transaction(s.DB, func(tx *gorm.DB) error {
		expect(t, "kept", s.Transaction(tx, func(tx *gorm.DB) error { return s.Save(tx, kept) }), nil)
		err := s.Transaction(tx, func(tx *gorm.DB) error {
			return errors.Join(s.Save(tx, message{Inbox: kept.Inbox, ID: "undone"}), errSpam)
		})
		expect(t, "undone", errors.Is(err, errSpam), true)
		return nil
	}), nil)
	found, upTo := receive(t, kept, 0)
	expect(t, "cursor", upTo, found.Seq+1)
}

func TestAnOvertakenEditAndADeleteReachTheDevice(t *testing.T) {
	ctx, s, m := t.Context(), withGorm, newMessage()
	// A second handle lets another edit commit between this edit's reserve and its statement.
	slow, newer, cursor := openGorm(), m, int64(0)
	slow.Callback().Raw().Before("gorm:raw").Register("overtake", func(*gorm.DB) {
		expect(t, "newer edit", s.SaveOne(ctx, newer), nil)
		newer, cursor = receive(t, newer, 0)
	})
	m.Body = "committed last"
	expect(t, "edit", s.Save(slow, m), nil)
	m, cursor = receive(t, m, cursor)
	expect(t, "number", m.Seq, newer.Seq)
	m.Deleted = true
	expect(t, "delete", s.SaveOne(ctx, m), nil)
	receive(t, m, cursor)
}

func TestALateCommitIsRenumberedForAReaderThatHasPassedIt(t *testing.T) {
	ctx, s, m := t.Context(), withGorm, newMessage()
	var cursor int64
	commitSlowly := func(_ context.Context, run func(*gorm.DB) error) error {
		return s.DB.Transaction(func(tx *gorm.DB) error {
			err := errors.Join(run(tx), tx.Take(&m).Error)
			cursor = must(s.Client.WaitStable(ctx, seqsvr.Key(m.Inbox), m.Seq-1, patience))
			return err
		})
	}
	err := seqsvr.Transaction(ctx, commitSlowly, func(ctx context.Context, tx *gorm.DB) error {
		return s.Save(tx.WithContext(ctx), m)
	})
	expect(t, "late", errors.Is(err, seqsvr.ErrLate), true)
	expect(t, "renumber", s.RenumberIfLate(ctx, m, err), nil)
	receive(t, m, cursor)
}

func TestTheServerAcceptsTheSettlesOfAFullScope(t *testing.T) {
	client, groups := seqsvr.New(openRedis()), make([][]seqsvr.Counter, 10)
	last := map[seqsvr.Counter]int64{}
	for at := range 10_000 {
		groups[at%10] = append(groups[at%10], seqsvr.Key(rand.Text()))
	}
	expect(t, "scope", client.Scope(t.Context(), func(ctx context.Context) error {
		for _, group := range groups {
			last[group[999]] = must(client.WriteMany(ctx, group, func([]int64) error { return nil }))[999]
		}
		return nil
	}), nil)
	for counter, seq := range last {
		expect(t, "stable", must(client.Stable(t.Context(), counter, 0)), seq)
	}
}

func TestAFeedOnGormRaisesTheMark(t *testing.T) {
	ctx, s, m := t.Context(), withGorm, newMessage()
	must(withPgx.DB.Exec(ctx, string(must(os.ReadFile("../../../../mark/mark-postgresql.sql")))))
	must(withPgx.DB.Exec(ctx, `CALL seqsvr_mark.protect('inboxes', 'messages', 'inbox', 'seq', '')`))
	defer withPgx.DB.Exec(ctx, `CALL seqsvr_mark.unprotect('inboxes', 'messages')`)
	s.inboxes = must(seqsvr.NewFeed(s.Client, inboxOptions(s.DB)))
	m.Seq = must(s.post(ctx, m))
	page := must(s.inboxes.Sync(ctx, m.Inbox, 0, 0))
	checksum := crc32.ChecksumIEEE([]byte(m.Inbox))
	expect(t, "page", fmt.Sprint(page), fmt.Sprintf("{[%v] %d r%[2]d~%08x false}", m, m.Seq, checksum))
	err := s.DB.Model(&m).Update("body", "unnumbered").Error
	rejection, isRejection := errors.AsType[*pgconn.PgError](err)
	expect(t, fmt.Sprint(err), isRejection && rejection.Code == "40001", true)
}

func TestEachTenantGetsItsOwnRowsUnderRowLevelSecurity(t *testing.T) {
	ctx, s, inbox := t.Context(), withGorm, rand.Text()
	for _, id := range []string{"acme", "zenith"} {
		must(s.post(ctx, message{Inbox: inbox, ID: id}))
	}
	must(withPgx.DB.Exec(ctx, `CREATE ROLE reader LOGIN; GRANT SELECT ON messages TO reader;
		ALTER TABLE messages ENABLE ROW LEVEL SECURITY;
		CREATE POLICY own_rows ON messages USING (id = current_setting('app.tenant'))`))
	t.Setenv("PGUSER", "reader")
	feed := must(seqsvr.NewFeed(s.Client, recipes.TenantOptions(openGorm())))
	for _, tenant := range []string{"acme", "zenith"} {
		own, pushed := context.WithValue(ctx, recipes.TenantKey{}, tenant), seqsvr.Page[message]{}
		err := feed.Follow(own, inbox, 0, func(page seqsvr.Page[message]) error { pushed = page; return errSpam })
		expect(t, "follow", err, errSpam)
		for _, page := range []seqsvr.Page[message]{must(feed.Sync(own, inbox, 0, 0)), pushed} {
			expect(t, "rows", fmt.Sprint(len(page.Rows), " ", page.Rows[0].ID), "1 "+tenant)
		}
	}
	_, err := feed.Sync(ctx, inbox, 0, 0)
	expect(t, "no tenant", fmt.Sprint(err), "a read needs a tenant")
}

func newMessage() message { return message{Inbox: rand.Text(), ID: "one", Body: "hello"} }

// countRejected makes 200 writes to one inbox, eight at a time.
func countRejected(t *testing.T, write func(message) error) int64 {
	var writers sync.WaitGroup
	var count atomic.Int64
	inbox := rand.Text()
	for range 8 {
		writers.Go(func() {
			for range 25 {
				if err := write(message{Inbox: inbox, ID: rand.Text()}); errors.Is(err, seqsvr.ErrNotVisible) {
					count.Add(1)
				} else if err != nil {
					t.Error(err)
				}
			}
		})
	}
	writers.Wait()
	return count.Load()
}

// receive checks that a sync returns just this message. go.suite.ts reports its failure as a violation.
func receive(t *testing.T, want message, after int64) (message, int64) {
	t.Helper()
	page := must(withGorm.inboxes.Sync(t.Context(), want.Inbox, must(seqsvr.ResumeAt(after)), 0))
	changes, upTo := page.Rows, must(strconv.ParseInt(page.Cursor, 10, 64))
	if len(changes) != 1 || changes[0].Body != want.Body || changes[0].Deleted != want.Deleted {
		t.Fatalf("the device missed %v, and got %v", want, changes)
	}
	return changes[0], upTo
}

func expect[Value comparable](t *testing.T, what string, got, want Value) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}
