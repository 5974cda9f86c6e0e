// Runs the requests of driver.ts with go-redis.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"
)

const lineBytesMax = 1 << 24

var (
	client *redis.Client
	pubsub *redis.PubSub
)

func main() {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, lineBytesMax)
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		if reply, err := run(context.Background(), words[0], words[1:]); err != nil {
			fmt.Printf("error %q\n", err)
		} else {
			fmt.Println(strings.Join(flatten([]string{"ok"}, reply), " "))
		}
	}
}

func run(ctx context.Context, verb string, args []string) (any, error) {
	switch verb {
	case "connect":
		return connect(ctx, args[0], args[1])
	case "incr":
		return client.Incr(ctx, args[0]).Result()
	case "incrby":
		count, err := strconv.ParseInt(args[1], 10, 64)
		if err != nil {
			return nil, err
		}
		return client.IncrBy(ctx, args[0], count).Result()
	case "get":
		return client.Get(ctx, args[0]).Result()
	case "subscribe":
		pubsub = client.Subscribe(ctx, args[0])
		return "subscribed", nil
	case "message":
		message := <-pubsub.Channel()
		return []any{message.Channel, message.Payload}, nil
	case "unsubscribe":
		return "unsubscribed", errors.Join(pubsub.Unsubscribe(ctx), pubsub.Close())
	case "pipeline":
		return incrAll(ctx, client.Pipeline(), args)
	case "multi":
		return incrAll(ctx, client.TxPipeline(), args)
	}
	command := make([]any, len(args))
	for at, arg := range args {
		command[at] = arg
	}
	return client.Do(ctx, command...).Result()
}

func connect(ctx context.Context, url, protocol string) (any, error) {
	if client != nil {
		client.Close()
	}
	options, err := redis.ParseURL(url)
	if err != nil {
		return nil, err
	}
	if protocol == "resp2" {
		options.Protocol = 2
	}
	client = redis.NewClient(options)
	return client.Echo(ctx, "connected").Result()
}

func incrAll(ctx context.Context, pipeline redis.Pipeliner, keys []string) (any, error) {
	for _, key := range keys {
		pipeline.Incr(ctx, key)
	}
	commands, err := pipeline.Exec(ctx)
	numbers := make([]any, len(commands))
	for at, command := range commands {
		numbers[at] = command.(*redis.IntCmd).Val()
	}
	return numbers, err
}

func flatten(words []string, reply any) []string {
	items, ok := reply.([]any)
	if !ok {
		return append(words, fmt.Sprint(reply))
	}
	for _, item := range items {
		words = flatten(words, item)
	}
	return words
}
