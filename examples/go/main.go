// Takes a number, then writes each line of the input to an inbox while it follows that inbox.
package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

func main() {
	ctx, inbox := context.Background(), seqsvr.Key(cmp.Or(os.Getenv("INBOX"), "inbox/rob"))
	options := must(redis.ParseURL(cmp.Or(os.Getenv("SEQSVR_URL"), "redis://127.0.0.1:7078")))
	client := must(seqsvr.NewFailover(options, cmp.Or(os.Getenv("SEQSVR_NODES"), options.Addr)))
	fmt.Println("next", must(client.Next(ctx, seqsvr.Key("tickets"))))

	var db database
	var cursor atomic.Int64
	go func() {
		log.Fatal(client.Follow(ctx, inbox, 0, func(next seqsvr.Range) error {
			for _, row := range db.read(next.After, next.UpTo) {
				fmt.Println("received", row.seq, row.text)
			}
			cursor.Store(next.UpTo) // Save this, never the highest number that you have read.
			return nil
		}))
	}()

	var lastSeq int64
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var seq int64
		err := seqsvr.Transaction(ctx, db.begin, func(ctx context.Context, tx *transaction) (err error) {
			seq, err = client.Write(ctx, inbox, func(seq int64) error { return tx.insert(row{seq, lines.Text()}) })
			return err
		})
		if err != nil {
			log.Print(err)
		}
		lastSeq = max(lastSeq, seq)
	}
	for cursor.Load() < lastSeq {
		time.Sleep(50 * time.Millisecond)
	}
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
