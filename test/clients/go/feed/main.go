// Runs the requests of feed/driver.ts with the library in clients/go.
package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

const lineBytesMax = 1 << 20

var errDatabase = errors.New("database")

type callerKey struct{}

type feed = *seqsvr.Feed[string, string]

type call struct {
	id      string
	replies chan struct{}
	hangUp  context.CancelFunc
}

func main() {
	log.SetOutput(os.Stdout)
	log.SetFlags(0)
	client := seqsvr.New(redis.NewClient(must(redis.ParseURL(os.Getenv("SEQSVR_URL")))))
	feeds, calls := map[string]feed{}, map[string]call{}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, lineBytesMax)
	for lines.Scan() {
		words := strings.Split(lines.Text(), " ")
		switch id, verb, args := words[0], words[1], words[2:]; verb {
		case "feed":
			log.SetPrefix(id + " warning ")
			feeds[id] = open(client, id, args)
			fmt.Println(id, "ok")
		case "close":
			feeds[args[0]].Close()
			must(client.Write(context.Background(), seqsvr.Key("other"), func(int64) error { return nil }))
			fmt.Println(id, "ok")
		case "reply":
			calls[id].replies <- struct{}{}
		case "hangUp":
			calls[id].hangUp()
		default:
			ctx, hangUp := context.WithCancel(context.WithValue(context.Background(), callerKey{}, args[3]))
			it, own := call{id, make(chan struct{}, 1), hangUp}, feeds[args[0]]
			calls[id] = it
			go func() {
				if err := it.run(ctx, own, verb, args); errors.Is(err, errDatabase) {
					fmt.Println(id, "error database")
				} else if err != nil {
					fmt.Println(id, "error", seqsvr.Code(err), seqsvr.Argument(err)+":", err)
				}
			}()
		}
	}
}

func open(client *seqsvr.Client, callID string, args []string) feed {
	options := seqsvr.FeedOptions[string, string]{
		Read: func(ctx context.Context, id string, after int64, limit int) ([]string, error) {
			rows, err := ask(args[0], "read", id, after, limit, cmp.Or[any](ctx.Value(callerKey{}), "nobody"))
			return strings.Fields(rows), err
		},
		Seq:          func(row string) int64 { return must(strconv.ParseInt(strings.Split(row, ":")[0], 10, 64)) },
		PageSize:     must(strconv.Atoi(args[1])),
		Concurrency:  must(strconv.Atoi(args[2])),
		Timeout:      must(time.ParseDuration(args[3] + "ms")),
		InOrder:      args[4] == "false",
		Shared:       args[6] == "true",
		TrustSettles: args[8] == "true",
		OnError:      func(id string, _ error) { fmt.Println(callID, id) },
	}
	if args[5] == "true" {
		options.RaiseMarks = func(_ context.Context, batch string) (string, error) { return ask(args[0], "raise", batch) }
	}
	if args[7] == "true" {
		options.Counter = counterOf
	}
	return must(seqsvr.NewFeed(client, options))
}

func counterOf(id string) seqsvr.Counter {
	name, _, _ := strings.Cut(id, "#")
	if uid, isUID := strings.CutPrefix(name, "uid:"); isUID {
		return seqsvr.UID(must(strconv.ParseUint(uid, 10, 64)))
	}
	return seqsvr.Key(name)
}

func (it call) run(ctx context.Context, own feed, verb string, args []string) error {
	if verb == "follow" {
		return own.Follow(ctx, args[1], args[2], func(page seqsvr.Page[string]) error {
			it.print(page)
			select {
			case <-it.replies:
			case <-ctx.Done():
			}
			return nil
		})
	}
	if verb == "present" {
		resume, err := own.Present(ctx, args[1])
		if err == nil {
			fmt.Println(it.id, "result", resume)
		}
		return err
	}
	sync := func(ctx context.Context, _ any) error {
		if verb == "syncMany" {
			return it.syncMany(ctx, own, strings.Split(args[1], ",")[1:], strings.Split(args[2], ",")[1:])
		}
		page, err := own.Sync(ctx, args[1], args[2], must(time.ParseDuration(args[4]+"ms")))
		if err == nil {
			it.print(page)
		}
		return err
	}
	if args[5] == "true" {
		return seqsvr.Transaction(ctx, func(_ context.Context, run func(any) error) error { return run(nil) }, sync)
	}
	return sync(ctx, nil)
}

func (it call) syncMany(ctx context.Context, own feed, ids, cursors []string) error {
	// A map would hide a fixed start, because its own order is random.
	result, err := own.SyncMany(ctx, func(yield func(string, string) bool) {
		for at := 0; at < len(ids) && yield(ids[at], cursors[at]); at++ {
		}
	})
	if err == nil {
		fmt.Println(it.id, "result", string(must(json.Marshal(result))))
	}
	return err
}

func (it call) print(page seqsvr.Page[string]) {
	fmt.Println(it.id, "page", page.Cursor, page.Resume, page.More, strings.Join(page.Rows, " "))
	clear(page.Rows)
}

func ask(port string, words ...any) (string, error) {
	connection, err := net.Dial("tcp", "127.0.0.1:"+port)
	if err != nil {
		return "", errDatabase
	}
	defer connection.Close()
	fmt.Fprintln(connection, words...)
	line, err := io.ReadAll(connection)
	answer, isOk := strings.CutPrefix(string(line), "ok")
	if err != nil || !isOk {
		return "", errDatabase
	}
	return strings.TrimSpace(answer), nil
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}
