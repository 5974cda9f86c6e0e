// Package seqsvr takes numbers, writes records and follows counters through a seqsvr port that speaks Redis' protocol.
package seqsvr

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/redis/go-redis/v9"
)

const (
	keyBytesMax = 512
	uuidShape   = "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx"
	// waitMax limits how long one call waits for news.
	waitMax = 10 * time.Minute
)

// Counter names a sequence. Key("42") and UID(42) are different counters.
type Counter struct{ kind, name string }

// Key returns the counter of a text with 1 to 512 bytes of UTF-8.
func Key(name string) Counter { return Counter{"key", name} }

// UID returns the counter of a number in the range of the cluster.
func UID(uid uint64) Counter { return Counter{"uid", strconv.FormatUint(uid, 10)} }

// Name returns the text of a key, or the decimal digits of a uid.
func (c Counter) Name() string { return c.name }

// check keeps a bad name off the connections that other callers share. A node may close them for it.
func (c Counter) check() error {
	if c.name == "" || len(c.name) > keyBytesMax || !utf8.ValidString(c.name) {
		return invalid("a key must have 1 to %d bytes of UTF-8, got %.40q (%d bytes)", keyBytesMax, c.name, len(c.name))
	}
	return nil
}

// checkSpelling is check for writes and feeds. A database takes both spellings of a UUID for one value, but as keys
// they are two counters, and one would number its rows below the cursors of the other.
func (c *Client) checkSpelling(counter Counter) error {
	if err := counter.check(); err != nil || c.config.AllowCapitalUUIDs {
		return err
	}
	for rest := counter.name; len(rest) >= len(uuidShape); rest = rest[1:] {
		if text := rest[:len(uuidShape)]; isUUID(text) && strings.ContainsAny(text, "ABCDEF") {
			return invalid("a key must not contain a UUID with capitals, got %q: pass it in lower case, "+
				"or set Config.AllowCapitalUUIDs if all writers and feeds spell it alike", text)
		}
	}
	return nil
}

// isUUID takes a text of the length of uuidShape.
func isUUID(text string) bool {
	for at, shape := range uuidShape {
		if (shape == '-') != (text[at] == '-') || strings.IndexByte("0123456789abcdefABCDEF-", text[at]) < 0 {
			return false
		}
	}
	return true
}

// Client is safe for concurrent use. It resends a command for up to 30 s while no node answers. A call returns when
// its context ends, whatever the options of the Redis client are. [Code] classifies its errors.
//
// A Client keeps to the first cluster that it reaches, including its linked sets and its restores. If it finds only
// another cluster, or a server that is not seqsvr, calls fail with UNAVAILABLE after 2 s.
type Client struct {
	config   Config
	nodes    *nodes
	follower *follower
	limiter  limiter
	delays   *delayLog
	pauses   pauses
	// release does the work of Close. It must not refer to the Client, which could then never be collected.
	release func()
	cleanup sync.Once
}

// New returns a Client on top of rdb. All its Follow and WaitStable calls share one further connection.
// Other calls use the pool and the hooks of rdb: up to PoolSize connections, but at most 60 if that is the default.
// For several nodes without a load balancer, use [NewFailover].
func New(rdb *redis.Client) *Client {
	c, _ := Config{}.New(rdb) // The default settings are valid.
	return c
}

// Config has the optional settings of a Client.
type Config struct {
	// Cluster is the id of the only cluster to use, as 32 hex digits with any dashes. It also matches that cluster's
	// linked sets and restores. If it is empty, the Client keeps to the first cluster that it reaches.
	Cluster string
	// IsVisible finds writes that would settle before their commit. Set it in development and tests. It must ask ANOTHER
	// database connection whether the counter has a record with seq or a higher number. It runs just before settling,
	// for up to 8 numbers of a write or scope at once, and has 2 s for each. Any result but true gives ErrNotVisible.
	IsVisible func(ctx context.Context, counter Counter, seq int64) (bool, error)
	// AllowCapitalUUIDs lets writes, reservations and feeds use a key that contains a UUID with capital letters, which
	// otherwise gives the code INVALID_ARGUMENT. Rows are LOST unless all of them spell each key alike.
	AllowCapitalUUIDs bool
}

// New is [New] with these settings. Invalid ones give the code INVALID_ARGUMENT.
func (config Config) New(rdb *redis.Client) (*Client, error) {
	c, err := config.newClient("")
	if err != nil {
		return nil, err
	}
	if rdb != nil { // A Client that is never called needs none.
		skipMaintenanceHandshake(rdb)
		c.nodes.listed[0].address = rdb.Options().Addr
		c.nodes.connectThrough(c.nodes.listed[0], rdb)
	}
	c.nodes.isPoolUnchecked = true
	return c, nil
}

func (config Config) newClient(addresses ...string) (*Client, error) {
	id := strings.ToLower(strings.ReplaceAll(strings.TrimSpace(config.Cluster), "-", ""))
	if config.Cluster != "" && (len(id) != 32 || strings.Trim(id, "0123456789abcdef") != "") {
		return nil, invalid("a cluster id must have 32 hex digits, got %.80q", config.Cluster)
	}
	nodes := newNodes(id, addresses...)
	follower := newFollower(nodes)
	c := &Client{config: config, nodes: nodes, follower: follower, delays: newDelayLog(), release: follower.stop}
	c.pauses.latest = map[time.Duration]pause{}
	return c, nil
}

// Close ends all Follow calls, and the waits of WaitStable, with ErrClosed. It leaves the Redis client of New open.
// After NewFailover, it also ends the health checks and closes all connections, so that calls fail with CLOSED.
// It neither waits for open writes and scopes, nor settles them. The garbage collector closes a dropped Client.
func (c *Client) Close() { c.release() }

// closeWhenDropped must be called when the Client starts a lasting goroutine.
func (c *Client) closeWhenDropped() {
	c.cleanup.Do(func() { runtime.AddCleanup(c, func(release func()) { go release() }, c.release) })
}

// Next returns a number above all earlier ones of the counter. Numbers have gaps. Use Write if the counter has readers.
func (c *Client) Next(ctx context.Context, counter Counter) (int64, error) {
	return c.number(ctx, "SEQ.NEXT", counter)
}

// NextRange takes 1 to 1,000,000 consecutive numbers. Both first and last belong to the caller.
func (c *Client) NextRange(ctx context.Context, counter Counter, count int) (first, last int64, err error) {
	if last, err = c.number(ctx, "SEQ.NEXT", counter, "COUNT", strconv.Itoa(count)); err != nil {
		return 0, 0, err
	}
	return last - int64(count) + 1, last, nil
}

// Advance makes all later numbers of the counter exceed to, and returns the counter's value. It never moves a counter
// back, so it is safe to repeat. The cluster refuses a step above its limits.advanceMax.
func (c *Client) Advance(ctx context.Context, counter Counter, to int64) (int64, error) {
	return c.number(ctx, "SEQ.ADVANCE", counter, decimal(to))
}

// Stable answers one sync request: read the records in (after, upTo] from the primary database, and save upTo as the
// cursor. after is 0 or an earlier result. Stable returns after if nothing above it is known to be stable, and
// ErrCursorAhead if it is above the counter.
func (c *Client) Stable(ctx context.Context, counter Counter, after int64) (upTo int64, err error) {
	if err := counter.check(); err != nil {
		return after, err
	}
	words := []string{"SEQ.STABLE", counter.kind, counter.name, decimal(after)}
	rows, err := itemsOf(c.exchange(ctx, command{words, resendFor}))
	if err != nil || len(rows) == 0 {
		return after, err
	}
	return parseStableRow(rows[0], after)
}

// parseStableRow reads the stable number from the row of one counter. With an error, it returns after.
func parseStableRow(reply any, after int64) (upTo int64, err error) {
	if row, _ := reply.([]any); len(row) >= 2 {
		switch value := row[1].(type) {
		case string:
			if upTo, isValid := parseNumber(value); isValid {
				return upTo, nil
			}
		case error:
			if Code(value) == "OUT_OF_RANGE" {
				value = fmt.Errorf("%w: %w", ErrCursorAhead, value)
			}
			return after, value
		}
	}
	return after, unexpectedReply("SEQ.STABLE", reply)
}

// WaitStable is Stable for a long poll: if there is no news, it waits 0 to 10 minutes for some, and then returns after.
// It holds no connection of the pool while it waits, so long polls cannot starve writers.
func (c *Client) WaitStable(ctx context.Context, counter Counter, after int64, wait time.Duration) (int64, error) {
	if err := checkWait(wait); err != nil {
		return after, err
	}
	upTo, err := c.Stable(ctx, counter, after)
	if err != nil || upTo > after || wait == 0 {
		return upTo, err
	}
	errDone := errors.New("the wait is over")
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer time.AfterFunc(wait, func() { end(errDone) }).Stop()
	err = c.Follow(ctx, counter, after, func(next Range) error {
		upTo = next.UpTo
		end(errDone)
		return nil
	})
	if err != errDone {
		return after, err
	}
	return upTo, nil
}

func decimal(number int64) string { return strconv.FormatInt(number, 10) }

func checkWait(wait time.Duration) error {
	if wait < 0 || wait > waitMax {
		return invalid("wait must be 0 to %v, got %v", waitMax, wait)
	}
	return nil
}
