package seqsvr_test

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"seqsvr"
)

const (
	writeTimeout    = 10 * time.Second
	batchWait       = 50 * time.Millisecond
	commandBytesMax = 1 << 20
	loading         = "-LOADING UNAVAILABLE: no owner\r\n"
)

var inbox, other = seqsvr.Key("inbox"), seqsvr.Key("other")

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	logging.Disable()
	m.Run()
}

// gateway serves the real go-redis over pipes, in virtual time. All its counters share one sequence.
type gateway struct {
	client *seqsvr.Client
	rdb    *redis.Client

	lock        sync.Mutex
	rules       map[string]rule
	log         []string
	seq, stable int
	connections []net.Conn
	// isFull makes the port refuse channels once it has admitted roomCount more.
	isFull    bool
	roomCount int
	// script, if set, replaces the rules for the commands of seqsvr. It runs under the lock.
	script func(verb string, args []string) rule
	// hasSlowOwners gives a receipt to a call with a delay above batchWait. Otherwise the node itself is slow.
	hasSlowOwners bool
	parked        map[string]parkedCall
}

type parkedCall struct {
	rule
	dueAt time.Time
}

// rule delays the reply to a command, and replaces it unless reply is empty.
type rule struct {
	delay time.Duration
	reply string
}

var frozen, hangingUp = rule{delay: time.Hour}, rule{reply: "hang up"}

func test(t *testing.T, body func(*testing.T, *gateway)) { testWith(t, redis.Options{}, body) }

func testWith(t *testing.T, options redis.Options, body func(*testing.T, *gateway)) {
	inBubble(t, func(t *testing.T) {
		g := &gateway{rules: map[string]rule{}, parked: map[string]parkedCall{}}
		options.PoolSize, options.Addr, options.Dialer = cmp.Or(options.PoolSize, 1000), "127.0.0.1:0", g.dial
		g.rdb = redis.NewClient(&options)
		g.client = seqsvr.New(g.rdb)
		defer func() {
			g.client.Close()
			g.rdb.Close()
			g.hangUp()
			time.Sleep(2 * frozen.delay) // synctest fails a test whose goroutines outlast this.
		}()
		body(t, g)
	})
}

func (g *gateway) on(verb string, it rule) {
	g.lock.Lock()
	defer g.lock.Unlock()
	g.rules[verb] = it
}

func (g *gateway) leaveRoom(count int) {
	g.lock.Lock()
	defer g.lock.Unlock()
	g.isFull, g.roomCount = true, count
}

// sent returns what follows the prefix in each command that began with it.
func (g *gateway) sent(prefix string) (rests []string) {
	synctest.Wait()
	g.lock.Lock()
	defer g.lock.Unlock()
	for _, line := range g.log {
		if rest, ok := strings.CutPrefix(line, prefix+" "); ok {
			rests = append(rests, rest)
		}
	}
	return rests
}

// hangUp closes all connections, and raises the stable number that later subscriptions get.
func (g *gateway) hangUp() {
	g.lock.Lock()
	defer g.lock.Unlock()
	g.stable++
	for _, connection := range g.connections {
		connection.Close()
	}
}

func (g *gateway) dial(context.Context, string, string) (net.Conn, error) {
	near, far := net.Pipe()
	g.lock.Lock()
	defer g.lock.Unlock()
	g.connections = append(g.connections, far)
	replies := make(chan rule, 10_000)
	go func() {
		defer close(replies)
		defer far.Close()
		for reader := bufio.NewReader(far); ; {
			words, err := readCommand(reader)
			if err != nil || len(strings.Join(words, "")) > commandBytesMax {
				return
			}
			replies <- g.answer(strings.ToUpper(words[0]), words[1:])
		}
	}()
	go func() {
		for next := range replies {
			time.Sleep(next.delay)
			if next.reply == hangingUp.reply {
				far.Close()
			}
			if _, err := io.WriteString(far, next.reply); err != nil {
				return
			}
		}
	}()
	return near, nil
}

func (g *gateway) answer(verb string, args []string) rule {
	g.lock.Lock()
	defer g.lock.Unlock()
	if verb == "SEQ.BATCH" && g.rules[verb] == (rule{}) {
		return g.answerBatch(args[0])
	}
	return g.answerCall(verb, args)
}

// answerBatch answers each call as a command. The slowest delays the reply, unless it has a slow owner.
func (g *gateway) answerBatch(packed string) (all rule) {
	calls := callsOf(packed)
	all.reply = fmt.Sprintf("*%d\r\n", len(calls))
	for _, words := range calls {
		it, isParked := g.parked[words[0]]
		if delete(g.parked, words[0]); !isParked {
			it.rule = g.answerCall(words[0], words[1:])
			it.dueAt = time.Now().Add(it.delay)
		}
		if it.delay = time.Until(it.dueAt); g.hasSlowOwners && it.delay > batchWait {
			receipt := "?" + rand.Text()
			g.parked[receipt] = it
			it.rule = rule{batchWait, "+" + receipt + "\r\n"}
		}
		if all.delay = max(all.delay, it.delay); it.reply == hangingUp.reply || all.reply == hangingUp.reply {
			all.reply = hangingUp.reply
		} else if text, isError := strings.CutPrefix(it.reply, "-"); isError {
			all.reply += "+!" + text
		} else {
			all.reply += it.reply
		}
	}
	return all
}

func callsOf(packed string) (calls [][]string) {
	for call := range strings.SplitSeq(strings.TrimSuffix(packed, "\xff"), "\xff") {
		calls = append(calls, strings.Split(call, "\xfe"))
	}
	return calls
}

func (g *gateway) answerCall(verb string, args []string) rule {
	g.log = append(g.log, verb+" "+strings.Join(args, " "))
	it := g.rules[verb]
	if len(args) > 0 {
		it = cmp.Or(g.rules[verb+" "+args[0]], it)
	}
	if g.script != nil && strings.HasPrefix(verb, "SEQ.") {
		it = g.script(verb, args)
	}
	if it.reply == "" {
		it.reply = g.usualReply(verb, args)
	}
	return it
}

func (g *gateway) usualReply(verb string, args []string) string {
	switch verb {
	case "HELLO":
		return "%1\r\n+proto\r\n:3\r\n"
	case "INFO":
		return primary.reply
	case "CLIENT":
		return "-ERR unknown command\r\n"
	case "SEQ.NEXT", "SEQ.ADVANCE":
		return "+100\r\n"
	case "SEQ.STABLE":
		return array()
	case "SEQ.RESERVE":
		items := []string{fmt.Sprintf("%s.%d:%s", args[1], writeTimeout.Milliseconds(), strings.Join(args[3:], ":"))}
		for range args[3:] {
			g.seq++
			items = append(items, strconv.Itoa(g.seq))
		}
		return array(items...)
	case "SEQ.SETTLE":
		if elapsed, _ := time.ParseDuration(args[1] + "ms"); elapsed >= writeTimeout {
			return array(strings.Split(args[0], ":")[1:]...)
		}
		return array()
	case "SUBSCRIBE":
		var states strings.Builder
		for _, channel := range args {
			if !strings.HasPrefix(channel, "early:key:") && !strings.HasPrefix(channel, "early+recent:key:") {
				return "-REFUSED INVALID_ARGUMENT: not a channel\r\n"
			}
			if g.isFull && g.roomCount == 0 {
				states.WriteString(message(channel, "error RESOURCE_EXHAUSTED the port is full"))
				continue
			}
			g.roomCount--
			states.WriteString(message(channel, fmt.Sprint(g.stable, g.stable)))
		}
		return states.String()
	}
	return "+OK\r\n"
}

func readCommand(reader *bufio.Reader) (words []string, err error) {
	var count, size int
	for _, err = fmt.Fscanf(reader, "*%d\n", &count); err == nil && len(words) < count; {
		if _, err = fmt.Fscanf(reader, "$%d\n", &size); err == nil {
			word := make([]byte, size+2)
			_, err = io.ReadFull(reader, word)
			words = append(words, string(word[:size]))
		}
	}
	return words, err
}

func array(items ...string) string {
	text := fmt.Sprintf("*%d\r\n", len(items))
	for _, item := range items {
		text += fmt.Sprintf("$%d\r\n%s\r\n", len(item), item)
	}
	return text
}

func message(channel, text string) string { return ">" + array("message", channel, text)[1:] }

func within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	return ctx
}

func errorOf[Value any](_ Value, err error) error { return err }

func equal[Value any](t *testing.T, got, want Value) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func is(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

// inBubble runs a test in virtual time. go-redis keeps its timers in a sync.Pool, and one that enters or leaves the
// bubble is a fatal error. Two collections empty that pool.
func inBubble(t *testing.T, test func(*testing.T)) {
	emptyPools := func() {
		runtime.GC()
		runtime.GC()
	}
	emptyPools()
	defer emptyPools()
	synctest.Test(t, test)
}
