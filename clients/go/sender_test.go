package seqsvr_test

import (
	"context"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

// commandCounts is a hook that counts commands by name.
type commandCounts map[string]int

func (commandCounts) DialHook(next redis.DialHook) redis.DialHook { return next }

func (counts commandCounts) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		counts[cmd.Name()]++
		return next(ctx, cmd)
	}
}

func (counts commandCounts) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			counts[cmd.Name()]++
		}
		return next(ctx, cmds)
	}
}

func TestNewSharesACheckBetweenBusyCallsRunsHooksAndReturnsItsConnection(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		expectNext(t, g.client, "")
		time.Sleep(time.Second)
		counts := commandCounts{}
		g.rdb.AddHook(counts)
		for range 300 {
			expectNext(t, g.client, "")
			time.Sleep(time.Millisecond)
		}
		equal(t, counts, commandCounts{"seq.batch": 300, "info": 2})
		time.Sleep(10 * time.Millisecond)
		equal(t, g.rdb.PoolStats().IdleConns, 1)
	})
}

func TestNewRefusesAnotherClusterBetweenBusyCalls(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("INFO", clusterA)
		expectNext(t, g.client, "")
		time.Sleep(time.Millisecond)
		g.restartAs(clusterB)
		expectNext(t, g.client, expectsIdA)
	})
}

func TestSlowCallsUse60ConnectionsUnlessPoolSizeIsSet(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(16))
	for poolSize, want := range map[int]int{0: 60, 100: 100} {
		test(t, func(t *testing.T, g *gateway) {
			rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: g.dial, PoolSize: poolSize})
			defer rdb.Close()
			client := seqsvr.New(rdb)
			g.on("SEQ.NEXT", rule{delay: 500 * time.Millisecond})
			var callers sync.WaitGroup
			for range 1000 {
				callers.Go(func() { client.Next(t.Context(), inbox) })
				time.Sleep(time.Millisecond)
			}
			callers.Wait()
			equal(t, len(g.sent("SEQ.NEXT")), 1000)
			equal(t, len(g.sent("HELLO")), want)
		})
	}
}

// refusingLimiter counts the attempts to get a connection, and fails them like a dead node.
type refusingLimiter struct{ count atomic.Int64 }

func (l *refusingLimiter) Allow() error {
	l.count.Add(1)
	return &net.OpError{Op: "dial", Err: net.ErrClosed}
}

func (*refusingLimiter) ReportResult(error) {}

func TestACrowdRetriesADeadNodeFiveTimesASecondAndEveryCallerLearnsWhy(t *testing.T) {
	var limiter refusingLimiter
	testWith(t, redis.Options{Limiter: &limiter}, func(t *testing.T, g *gateway) {
		g.client.Next(within(t, 100*time.Millisecond), inbox)
		equal(t, limiter.count.Swap(0), 2)
		ctx, results := within(t, 1100*time.Millisecond), make(chan error, 2000)
		for range cap(results) {
			go func() { results <- errorOf(g.client.Next(ctx, inbox)) }()
		}
		for range cap(results) {
			is(t, <-results, net.ErrClosed)
		}
		equal(t, limiter.count.Load(), 5)
	})
}

func TestAHandshakeOutlivesItsCall(t *testing.T) {
	testWith(t, redis.Options{ContextTimeoutEnabled: true}, func(t *testing.T, g *gateway) {
		g.on("HELLO", rule{delay: time.Second})
		is(t, errorOf(g.client.Next(within(t, 100*time.Millisecond), inbox)), context.DeadlineExceeded)
		time.Sleep(time.Second)
		is(t, errorOf(g.client.Next(within(t, 100*time.Millisecond), inbox)), nil)
		equal(t, len(g.sent("HELLO")), 1)
	})
}

// The garbage collector works outside of synctest, so this test waits in real time.
func TestADroppedClientLeavesNoGoroutineOrConnection(t *testing.T) {
	g := &gateway{stable: 1} // It has goroutines for each open connection.
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: g.dial, PoolSize: 1})
	defer rdb.Close()
	is(t, rdb.Ping(t.Context()).Err(), nil)
	before := runtime.NumGoroutine()
	for range 10 {
		failover, _ := seqsvr.NewFailover(&redis.Options{Dialer: g.dial}, "127.0.0.1:1")
		is(t, errorOf(failover.Next(t.Context(), inbox)), nil)
		is(t, errorOf(seqsvr.New(rdb).WaitStable(t.Context(), inbox, 0, time.Minute)), nil)
	}
	for ctx := within(t, 30*time.Second); runtime.NumGoroutine() > before; runtime.GC() {
		is(t, ctx.Err(), nil)
	}
}
