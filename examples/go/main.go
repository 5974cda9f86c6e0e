// Takes a number, then writes each line of the input to an inbox while it follows that inbox.
package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// ErrRolledBack is returned by a store function only after its ROLLBACK has succeeded.
var ErrRolledBack = errors.New("rolled back")

// Write stores a record so that no follower misses it. After an error, write the record again.
// store must commit an upsert by the record's id, because it runs again if it was late.
func Write(ctx context.Context, client *redis.Client, key string, store func(seq int64) error) (int64, error) {
	for range 5 {
		start := time.Now()
		reply, err := client.Do(ctx, "SEQ.RESERVE", "KEY", key).StringSlice()
		if err != nil {
			return 0, err
		}
		ticket := reply[0]
		seq, err := strconv.ParseInt(reply[1], 10, 64)
		if err != nil {
			return 0, err
		}
		if err := store(seq); errors.Is(err, ErrRolledBack) {
			return 0, errors.Join(err, client.Do(ctx, "SEQ.CANCEL", ticket).Err())
		} else if err != nil {
			return 0, err // The outcome is unknown: let the ticket expire.
		}
		// Round(0) selects the wall clock, which also runs during a suspend.
		elapsed := max(time.Since(start), time.Since(start.Round(0)))
		lateKeys, err := client.Do(ctx, "SEQ.SETTLE", ticket, elapsed.Milliseconds()+1).StringSlice()
		if err != nil || len(lateKeys) == 0 {
			return seq, err
		}
	}
	return 0, errors.New("the record was late five times")
}

// Follow calls read with adjacent ranges (after, upTo] in which no further record can appear.
func Follow(ctx context.Context, client *redis.Client, key string, cursor int64, read func(after, upTo int64)) error {
	for {
		rows, err := client.Do(ctx, "SEQ.STABLE", "BLOCK", 1000, "KEY", key, cursor).Slice()
		if err != nil {
			return err
		}
		for _, row := range rows {
			value := row.([]any)[1]
			if err, ok := value.(error); ok {
				return err
			}
			upTo, err := strconv.ParseInt(value.(string), 10, 64)
			if err != nil {
				return err
			}
			read(cursor, upTo)
			cursor = upTo
		}
	}
}

type message struct {
	seq  int64
	text string
}

func main() {
	ctx, inbox := context.Background(), cmp.Or(os.Getenv("INBOX"), "inbox/rob")
	options, err := redis.ParseURL(cmp.Or(os.Getenv("SEQSVR_URL"), "redis://127.0.0.1:7078"))
	if err != nil {
		log.Fatal(err)
	}
	options.ReadTimeout = 6 * time.Second // The server holds a command for up to 4.5 s during a takeover.
	options.MaxRetries = 50               // A repeat can cause a gap, but never a duplicate.
	client := redis.NewClient(options)

	ticketNumber, err := client.Incr(ctx, "tickets").Result()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("next", ticketNumber)

	rows := map[string]message{} // Stands for your database.
	var lock sync.Mutex
	var cursor atomic.Int64
	go func() {
		log.Fatal(Follow(ctx, client, inbox, 0, func(after, upTo int64) {
			lock.Lock()
			defer lock.Unlock()
			bySeq := func(a, b message) int { return cmp.Compare(a.seq, b.seq) }
			for _, row := range slices.SortedFunc(maps.Values(rows), bySeq) {
				if after < row.seq && row.seq <= upTo {
					fmt.Println("received", row.seq, row.text)
				}
			}
			cursor.Store(upTo) // Save this, never the highest number that you have read.
		}))
	}()

	var lastSeq int64
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		id, text := rand.Text(), lines.Text()
		seq, err := Write(ctx, client, inbox, func(seq int64) error {
			if text == "" {
				return fmt.Errorf("%w: the text is empty", ErrRolledBack)
			}
			lock.Lock()
			defer lock.Unlock()
			rows[id] = message{seq, text}
			return nil
		})
		if errors.Is(err, ErrRolledBack) {
			log.Print(err)
		} else if err != nil {
			log.Fatal(err)
		}
		lastSeq = max(lastSeq, seq)
	}
	for cursor.Load() < lastSeq {
		time.Sleep(50 * time.Millisecond)
	}
}
