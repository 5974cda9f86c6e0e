// Runs the requests of library.ts with the library in clients/go.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

const lineBytesMax = 4 << 20

type call struct {
	id      string
	replies chan string
	hangUp  context.CancelFunc
}

func main() {
	options, err := redis.ParseURL(os.Getenv("SEQSVR_URL"))
	if err != nil {
		log.Fatal(err)
	}
	config, calls := seqsvr.Config{Cluster: os.Getenv("SEQSVR_CLUSTER")}, map[string]call{}
	client, err := config.New(redis.NewClient(options))
	if nodes := os.Getenv("SEQSVR_NODES"); nodes != "" {
		client, err = config.NewFailover(options, nodes)
	}
	if err != nil {
		log.Fatal(err)
	}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, lineBytesMax)
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		switch id, verb := words[0], words[1]; verb {
		case "reply":
			calls[id].replies <- words[2]
		case "hangUp":
			calls[id].hangUp()
		default:
			ctx, hangUp := context.WithCancel(context.Background())
			it := call{id, make(chan string, 1), hangUp}
			calls[id] = it
			go func() { it.report(it.run(ctx, client, verb, words[2:])) }()
		}
	}
}

func (it call) run(ctx context.Context, client *seqsvr.Client, verb string, args []string) (any, error) {
	switch verb {
	case "next":
		return client.Next(ctx, counterOf(args[0]))
	case "write":
		var counters []seqsvr.Counter
		for _, name := range args {
			counters = append(counters, counterOf(name))
		}
		return client.WriteManyRepeatable(ctx, counters, func(seqs []int64) error { return it.ask("store", seqs) })
	}
	follow := map[string]func(context.Context, seqsvr.Counter, int64, func(seqsvr.Range) error) error{
		"follow": client.Follow, "followEarly": client.FollowEarly,
	}[verb]
	cursor, _ := strconv.ParseInt(args[1], 10, 64)
	err := follow(ctx, counterOf(args[0]), cursor, func(next seqsvr.Range) error { return it.ask("read", next) })
	if errors.Is(err, context.Canceled) {
		select {} // A reader that has left says nothing more.
	}
	return nil, err
}

func (it call) ask(event string, values any) error {
	fmt.Println(it.id, event, strings.Trim(fmt.Sprint(values), "[]{}"))
	return map[string]error{"rollBack": seqsvr.ErrRolledBack, "fail": errors.New("failed")}[<-it.replies]
}

func (it call) report(values any, err error) {
	kinds := map[string]error{
		"rolledBack": seqsvr.ErrRolledBack, "late": seqsvr.ErrLate, "cursorAhead": seqsvr.ErrCursorAhead,
	}
	for kind, known := range kinds {
		if errors.Is(err, known) {
			fmt.Println(it.id, "error", kind)
			return
		}
	}
	if err != nil {
		fmt.Printf("%s error %s %q\n", it.id, seqsvr.Code(err), err)
	} else {
		fmt.Println(it.id, "ok", strings.Trim(fmt.Sprint(values), "[]"))
	}
}

func counterOf(name string) seqsvr.Counter {
	if uid, err := strconv.ParseUint(name, 10, 64); err == nil {
		return seqsvr.UID(uid)
	}
	return seqsvr.Key(name)
}
