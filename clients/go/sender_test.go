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
		equal(t, counts, commandCounts{"seq.next": 300, "info": 2})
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

func TestABurstUses60ConnectionsUnlessPoolSizeIsSet(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(16))
	for poolSize, want := range map[int]int{0: 60, 100: 100} {
		test(t, func(t *testing.T, g *gateway) {
			rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: g.dial, PoolSize: poolSize})
			defer rdb.Close()
			client := seqsvr.New(rdb)
			g.on("SEQ.NEXT", rule{delay: 100 * time.Millisecond})
			var callers sync.WaitGroup
			for range 1000 {
				callers.Go(func() { client.Next(t.Context(), inbox) })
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

func TestACrowdRetriesADeadNodeOnlyOnceForEachConnection(t *testing.T) {
	var limiter refusingLimiter
	testWith(t, redis.Options{Limiter: &limiter}, func(t *testing.T, g *gateway) {
		ctx, poolSize := within(t, 100*time.Millisecond), g.rdb.Options().PoolSize
		var callers sync.WaitGroup
		for range 2 * poolSize {
			callers.Go(func() { g.client.Next(ctx, inbox) })
		}
		callers.Wait()
		equal(t, limiter.count.Load(), int64(poolSize))
	})
}
