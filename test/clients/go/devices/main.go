// Devices follows inboxes for the benchmark. test/bench/online/devices.ts describes its arguments, input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"strconv"
	"sync/atomic"

	"github.com/redis/go-redis/v9/logging"
	"seqsvr"
)

const unprintedMax = 10_000

func main() {
	logging.Disable()
	slog.SetLogLoggerLevel(slog.LevelError)
	clientCount, deviceCount, devicesPerInbox := number(os.Args[2]), number(os.Args[3]), number(os.Args[4])
	var stride atomic.Int64
	stride.Store(1)
	lines := make(chan string, unprintedMax)
	go printAll(lines)
	for first := range clientCount {
		client, err := seqsvr.NewFailover(nil, os.Args[1])
		if err != nil {
			log.Fatal(err)
		}
		for device := first; device < deviceCount; device += clientCount {
			inbox := device / devicesPerInbox
			report := func(next seqsvr.Range) error {
				if inbox%stride.Load() == 0 {
					lines <- fmt.Sprintln(device, next.After, next.ShowUpTo)
				}
				return nil
			}
			counter := seqsvr.Key(fmt.Sprint("inbox/", inbox))
			go func() { log.Fatal(client.FollowEarly(context.Background(), counter, 0, report)) }()
		}
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		stride.Store(number(input.Text()))
		lines <- "ok\n"
	}
}

func printAll(lines chan string) {
	output := bufio.NewWriter(os.Stdout)
	for line := range lines {
		_, err := output.WriteString(line)
		if len(lines) == 0 {
			err = output.Flush()
		}
		if err != nil {
			log.Fatal(err)
		}
	}
}

func number(text string) int64 {
	value, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		log.Fatal(err)
	}
	return value
}
