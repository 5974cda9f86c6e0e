package seqsvr

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// batchMax limits the counters of one call. Each takes an entry in PostgreSQL's lock table.
	batchMax         = 100
	batchesAtOnceMax = 2
)

// raises calls the mark's procedure. Counters that arrive during a call form the next batch.
type raises struct {
	ctx        context.Context
	raiseMarks func(context.Context, string) (string, error)
	timeout    time.Duration
	abandoned  *abandoned

	lock        sync.Mutex
	queue       []*raise
	queued      map[string]*raise
	running     map[string]bool
	workerCount int
}

// raise serves all callers of a counter that arrive before it starts.
type raise struct {
	*outcome[marked]
	key  string
	upTo int64
}

// marked is what the database says about a counter: how far a cursor may go, and the highest number that was purged.
type marked struct{ mark, purged int64 }

func newRaises(ctx context.Context, call func(context.Context, string) (string, error), timeout time.Duration) *raises {
	return &raises{
		ctx:        ctx,
		raiseMarks: call,
		timeout:    timeout,
		abandoned:  newAbandoned("RaiseMarks", batchesAtOnceMax),
		queued:     map[string]*raise{},
		running:    map[string]bool{},
	}
}

// add queues counters together, each with the number to raise it to.
func (r *raises) add(upTos map[string]int64) map[string]*raise {
	added := make(map[string]*raise, len(upTos))
	r.lock.Lock()
	defer r.lock.Unlock()
	for key, upTo := range upTos {
		next := r.queued[key]
		if next == nil {
			next = &raise{outcome: newOutcome[marked](), key: key}
			if err := r.abandoned.checkRoom(key); err != nil {
				next.fail(err)
			} else if len(r.queue) >= feedRequestsMax {
				next.fail(exhausted("%d requests already wait for RaiseMarks", feedRequestsMax))
			} else {
				r.queue, r.queued[key] = append(r.queue, next), next
			}
		}
		next.upTo = max(next.upTo, upTo)
		added[key] = next
	}
	if r.workerCount < batchesAtOnceMax {
		r.workerCount++
		go r.work()
	}
	return added
}

func (r *raises) await(ctx context.Context, added *raise) (marked, error) {
	select {
	case <-added.done:
		return added.value, added.err
	case <-time.After(r.timeout):
		return marked{}, exhausted("RaiseMarks did not answer within %v: %s", r.timeout, poolAdvice)
	case <-ctx.Done():
		return marked{}, context.Cause(ctx)
	}
}

// work gives a batch one timeout for all its attempts.
func (r *raises) work() {
	for batch := r.exchange(nil); len(batch) > 0; batch = r.exchange(batch) {
		ctx, cancel := withTimeout(r.ctx, "RaiseMarks", r.timeout)
		if err := r.attempt(ctx, batch); err != nil && len(batch) > 1 {
			r.isolate(ctx, slices.Clone(batch), err)
		}
		cancel()
	}
}

// exchange ends a worker's batch, and returns its next one. A counter whose call hangs occupies only one worker.
func (r *raises) exchange(ended []*raise) (batch []*raise) {
	r.lock.Lock()
	defer r.lock.Unlock()
	for _, old := range ended {
		delete(r.running, old.key)
	}
	r.queue = slices.DeleteFunc(r.queue, func(next *raise) bool {
		if len(batch) == batchMax || r.running[next.key] {
			return false
		}
		delete(r.queued, next.key)
		batch, r.running[next.key] = append(batch, next), true
		return true
	})
	if len(batch) == 0 {
		r.workerCount--
	}
	return batch
}

// attempt answers a batch, or returns its error. A counter that fails alone gets that error.
func (r *raises) attempt(ctx context.Context, batch []*raise) error {
	var keys, entries []string
	for _, next := range batch {
		keys = append(keys, next.key)
		// An entry with 0 asks for the purged number. That is negated, so the lower of two databases' answers is safe.
		entries = append(entries, fmt.Sprintf(`[%s,"%d"]`, next.key, next.upTo), "["+next.key+`,"0"]`)
	}
	answers, err := r.call(ctx, keys, entries)
	for at := range len(answers) / 2 {
		batch[at].finish(marked{answers[2*at], -answers[2*at+1]}, nil)
	}
	if err != nil && len(batch) == 1 {
		batch[0].fail(err)
	}
	return err
}

// isolate finds the counters that failed a batch. If three samples all fail alone, it is an outage.
func (r *raises) isolate(ctx context.Context, rest []*raise, err error) {
	for halves := 0; halves <= 2 && len(rest) > 0; halves++ {
		at := halves * (len(rest) - 1) / 2
		isWorking := r.attempt(ctx, rest[at:at+1]) == nil
		if rest = slices.Delete(rest, at, at+1); isWorking {
			r.bisect(ctx, rest)
			return
		}
	}
	for _, failed := range rest {
		failed.fail(err)
	}
}

func (r *raises) bisect(ctx context.Context, batch []*raise) {
	for _, half := range [][]*raise{batch[:len(batch)/2], batch[len(batch)/2:]} {
		if len(half) > 0 && r.attempt(ctx, half) != nil && len(half) > 1 {
			r.bisect(ctx, half)
		}
	}
}

// call returns at the deadline of ctx at the latest, because the callback's reply may be lost for good.
func (r *raises) call(ctx context.Context, keys, entries []string) (marks []int64, err error) {
	if r.ctx.Err() != nil {
		return nil, ErrClosed
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	called := newOutcome[string]()
	go func() {
		deadline, _ := ctx.Deadline()
		defer r.abandoned.watch(time.Until(deadline), keys)()
		called.run(ctx, "RaiseMarks", func() (string, error) { return r.raiseMarks(ctx, "["+strings.Join(entries, ",")+"]") })
	}()
	<-called.done
	answer, err := called.value, called.err
	if err != nil {
		return nil, err
	}
	texts := strings.Split(answer, ",")
	for _, text := range texts {
		mark, err := strconv.ParseInt(text, 10, 64)
		if err != nil || len(texts) != len(entries) {
			return nil, invalid("RaiseMarks must return the text in the procedure's column marks, got %.80q", answer)
		}
		marks = append(marks, mark)
	}
	return marks, nil
}
