// Writes and syncs on MongoDB. stores.suite.ts describes its arguments and output.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"
	"seqsvr"
)

type message struct {
	ID  string `bson:"id"`
	Seq int64  `bson:"seq"`
}

var (
	ctx      = context.Background()
	client   = seqsvr.New(redis.NewClient(must(redis.ParseURL(os.Getenv("SEQSVR_URL")))))
	messages = must(mongo.Connect(options.Client().ApplyURI(os.Getenv("MONGODB_URL")).
			SetWriteConcern(writeconcern.Majority()).SetReadConcern(readconcern.Linearizable()))).
			Database("chat").Collection("messages")
)

func main() {
	writerCount, sendCount, inboxes := must(strconv.Atoi(os.Args[1])), must(strconv.Atoi(os.Args[2])), os.Args[3:]
	feed := must(seqsvr.NewFeed(client, seqsvr.FeedOptions[string, message]{
		Read: read,
		Seq:  func(row message) int64 { return row.Seq },
	}))
	var writers, devices sync.WaitGroup
	for _, inbox := range inboxes {
		devices.Go(func() { syncUntilLast(feed, inbox) })
	}
	for writer := range writerCount {
		writers.Go(func() {
			for at := range sendCount {
				send(inboxes, fmt.Sprintf("m%d.%d", writer, at))
			}
		})
	}
	writers.Wait()
	send(inboxes, "last")
	devices.Wait()
}

func send(inboxes []string, id string) {
	var counters []seqsvr.Counter
	for _, inbox := range inboxes {
		counters = append(counters, seqsvr.Key(inbox))
	}
	must(client.WriteManyRepeatable(ctx, counters, func(seqs []int64) error {
		var upserts []mongo.WriteModel
		for at, inbox := range inboxes {
			update := bson.M{"$max": bson.M{"seq": seqs[at]}, "$setOnInsert": bson.M{"body": "hello", "editedAt": int64(0)}}
			upserts = append(upserts,
				mongo.NewUpdateOneModel().SetFilter(bson.M{"inbox": inbox, "id": id}).SetUpdate(update).SetUpsert(true))
		}
		_, err := messages.BulkWrite(ctx, upserts)
		return err
	}))
}

func read(ctx context.Context, inbox string, after int64, limit int) (rows []message, err error) {
	filter := bson.M{"inbox": inbox, "seq": bson.M{"$gt": after}}
	found, err := messages.Find(ctx, filter, options.Find().SetSort(bson.M{"seq": 1}).SetLimit(int64(limit)))
	if err == nil {
		err = found.All(ctx, &rows)
	}
	return rows, err
}

func syncUntilLast(feed *seqsvr.Feed[string, message], inbox string) {
	page := seqsvr.Page[message]{Resume: "0"}
	for last := int64(0); last == 0 || must(strconv.ParseInt(page.Cursor, 10, 64)) < last; {
		page = must(feed.Sync(ctx, inbox, page.Resume, 20*time.Second))
		for _, row := range page.Rows {
			fmt.Println(inbox, row.ID, row.Seq)
			if row.ID == "last" {
				last = row.Seq
			}
		}
	}
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}
