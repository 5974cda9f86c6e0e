package seqsvr

import (
	"context"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// closeIdleFor bounds closeIdle, because go-redis dials if it finds that the idle connections are closed already.
const closeIdleFor = 20 * time.Millisecond

// probeFor is how long an unfinished attempt on a failing node is the only one. go-redis dials repeatedly meanwhile.
const probeFor = 500 * time.Millisecond

// recovery limits the attempts on a node whose connections keep failing to one in each resendEvery.
type recovery struct {
	closing sync.Mutex

	lock    sync.Mutex
	lastErr error
	nextAt  time.Time
}

// admit returns the last failure if it is too early for another attempt.
func (r *recovery) admit() error {
	r.lock.Lock()
	defer r.lock.Unlock()
	if r.nextAt.IsZero() {
		return nil
	}
	if time.Now().Before(r.nextAt) {
		return r.lastErr
	}
	r.nextAt = time.Now().Add(probeFor)
	return nil
}

// note takes the result of an attempt. Pacing starts with the second failure in a row, and ends with any reply.
func (r *recovery) note(err error) {
	r.lock.Lock()
	defer r.lock.Unlock()
	if _, isReply := err.(redis.Error); err == nil || isReply {
		r.lastErr, r.nextAt = nil, time.Time{}
	} else if isBroken(err) && Code(err) != "TIMEOUT" { // A timeout may concern only one counter's owner.
		if r.lastErr != nil {
			r.nextAt = time.Now().Add(resendEvery)
		}
		r.lastErr = err
	}
}

// closeIdle empties the pool. go-redis has no call for that, but it drops a connection on which a command times out.
func (r *recovery) closeIdle(rdb *redis.Client) {
	if !r.closing.TryLock() {
		return
	}
	defer r.closing.Unlock()
	expired := rdb.WithTimeout(time.Nanosecond)
	expired.Options().Limiter = nil // These options are a copy. A circuit breaker must not count the timeouts.
	for _, isPipelined := range []bool{false, true} {
		for left := idleCount(rdb, isPipelined); left > 0; left = min(left-1, idleCount(rdb, isPipelined)) {
			ctx, stop := context.WithTimeout(context.Background(), closeIdleFor)
			if ping := (sentOnce{redis.NewCmd(ctx, "PING")}); isPipelined {
				expired.Pipelined(ctx, func(pipeline redis.Pipeliner) error { return pipeline.Process(ctx, ping) })
			} else {
				expired.Process(ctx, ping)
			}
			stop()
		}
	}
}

func idleCount(rdb *redis.Client, isPipelined bool) uint32 {
	stats := rdb.PoolStats()
	if !isPipelined {
		return stats.IdleConns
	}
	if stats.PipelineStats == nil {
		return 0
	}
	return stats.PipelineStats.IdleConns
}
