// Package seqsvr takes numbers, writes records and follows counters through a seqsvr port that speaks Redis' protocol.
package seqsvr

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	resendEvery = 200 * time.Millisecond
	resendFor   = 30 * time.Second
	roundsMax   = 5
)

var (
	// ErrRolledBack says that a store function has stored nothing. Wrap it only after your ROLLBACK has succeeded, and
	// never for a failed COMMIT.
	ErrRolledBack = errors.New("rolled back")
	// ErrLate says that a record is committed, but that readers may have passed it. Write it again.
	ErrLate = errors.New("seqsvr: the record was committed too late")
	// ErrClosed ends the Follow calls of a closed Client.
	ErrClosed = errors.New("seqsvr: the client is closed")
)

// Counter names a sequence. Key("42") and UID(42) are different counters.
type Counter struct{ kind, name string }

// Key returns the counter of a text with 1 to 512 bytes of UTF-8.
func Key(name string) Counter { return Counter{"key", name} }

// UID returns the counter of a number in the range of the cluster.
func UID(uid uint64) Counter { return Counter{"uid", strconv.FormatUint(uid, 10)} }

// Client is safe for concurrent use. It resends a command for up to 30 s while no gateway answers.
type Client struct {
	redis    *redis.Client
	follower *follower
}

// New returns a Client on top of rdb. All its Follow calls share one further connection.
func New(rdb *redis.Client) *Client {
	return &Client{redis: rdb, follower: newFollower(rdb)}
}

// Close ends all Follow calls with ErrClosed. It leaves the Redis client open.
func (c *Client) Close() { c.follower.stop() }

// Next returns a number above all earlier ones of the counter. Numbers have gaps. Use Write if the counter has readers.
func (c *Client) Next(ctx context.Context, counter Counter) (int64, error) {
	return c.do(ctx, "SEQ.NEXT", counter.kind, counter.name).Int64()
}

// Write is WriteMany for one counter.
func (c *Client) Write(ctx context.Context, counter Counter, store func(seq int64) error) (int64, error) {
	seqs, err := c.WriteMany(ctx, []Counter{counter}, func(seqs []int64) error { return store(seqs[0]) })
	if err != nil {
		return 0, err
	}
	return seqs[0], nil
}

// WriteMany numbers a record for 1 to 1,000 keys, or as many uids, so that no reader misses it.
//
// store gets a number for each counter, and must return nil only after its commit. If it was late, it runs again with
// higher numbers, so it must upsert by the record's id and KEEP THE HIGHER NUMBER. An error that wraps ErrRolledBack
// frees the numbers. After any other error of WriteMany the record may exist without reaching readers: write it again.
//
// ctx ends only the wait for numbers. The reservation is settled or cancelled even if ctx is done.
func (c *Client) WriteMany(ctx context.Context, counters []Counter, store func(seqs []int64) error) ([]int64, error) {
	if len(counters) == 0 || slices.ContainsFunc(counters, func(it Counter) bool { return it.kind != counters[0].kind }) {
		return nil, fmt.Errorf("seqsvr: a write needs only keys or only uids, got %v", counters)
	}
	names := make([]string, len(counters))
	for at, counter := range counters {
		names[at] = counter.name
	}
	seqs := make([]int64, len(names))
	late := names
	for round := range roundsMax {
		var err error
		late, err = c.writeOnce(ctx, counters[0].kind, late, func(taken map[string]int64) error {
			for at, name := range names {
				seqs[at] = max(seqs[at], taken[name])
			}
			return store(slices.Clone(seqs))
		})
		switch {
		case err != nil && round > 0:
			// Wrapping ErrRolledBack would deny the commit of the first round.
			return nil, fmt.Errorf("%w, and storing it again failed: %v", ErrLate, err)
		case err != nil:
			return nil, err
		case len(late) == 0:
			return seqs, nil
		}
	}
	return nil, fmt.Errorf("%w, %d times", ErrLate, roundsMax)
}

// writeOnce reserves, stores and settles, and returns the names that were late.
func (c *Client) writeOnce(
	ctx context.Context, kind string, names []string, store func(map[string]int64) error,
) ([]string, error) {
	start := time.Now()
	reply, err := c.reserve(ctx, kind, names)
	if err != nil {
		return nil, err
	}
	ticket, taken := reply[0], make(map[string]int64, len(names))
	for at, name := range names {
		if taken[name], err = strconv.ParseInt(reply[1+at], 10, 64); err != nil {
			return nil, err
		}
	}
	if err := store(taken); err != nil {
		// After any other error the record may still be committed, so the ticket must run out.
		if errors.Is(err, ErrRolledBack) {
			c.cancel(ctx, ticket)
		}
		return nil, err
	}
	// Round(0) selects the wall clock, which also runs while the machine is suspended.
	elapsed := max(time.Since(start), time.Since(start.Round(0)))
	return c.do(context.WithoutCancel(ctx), "SEQ.SETTLE", ticket, elapsed.Milliseconds()+1).StringSlice()
}

// reserve returns a ticket and the numbers. If ctx ends first, it goes on in the background to cancel them.
func (c *Client) reserve(ctx context.Context, kind string, names []string) ([]string, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	// The id gives a resend the same numbers.
	args := []any{"SEQ.RESERVE", "ID", rand.Text(), kind}
	for _, name := range names {
		args = append(args, name)
	}
	replies := make(chan *redis.Cmd)
	go func() {
		cmd := c.do(context.WithoutCancel(ctx), args...)
		select {
		case replies <- cmd:
		case <-ctx.Done():
			if reply, err := cmd.StringSlice(); err == nil {
				c.cancel(ctx, reply[0])
			}
		}
	}()
	select {
	case cmd := <-replies:
		return cmd.StringSlice()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *Client) cancel(ctx context.Context, ticket string) {
	if err := c.do(context.WithoutCancel(ctx), "SEQ.CANCEL", ticket).Err(); err != nil {
		warn("a cancel failed, so readers wait for the write timeout", err)
	}
}

// do sends a command until it has a final answer. Every command of seqsvr is safe to repeat.
func (c *Client) do(ctx context.Context, args ...any) *redis.Cmd {
	for end := time.Now().Add(resendFor); ; {
		cmd := c.redis.Do(ctx, args...)
		if !isTransient(cmd.Err()) || time.Now().After(end) {
			return cmd
		}
		if err := sleep(ctx, resendEvery); err != nil {
			cmd.SetErr(fmt.Errorf("%w, after: %w", err, cmd.Err()))
			return cmd
		}
	}
}

func isTransient(err error) bool {
	var reply redis.Error
	if errors.As(err, &reply) {
		return strings.HasPrefix(reply.Error(), "LOADING ") || strings.HasPrefix(reply.Error(), "TRYAGAIN ")
	}
	return err != nil && !errors.Is(err, redis.ErrClosed)
}

func sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-time.After(duration):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
