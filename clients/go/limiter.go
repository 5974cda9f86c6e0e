package seqsvr

import (
	"container/list"
	"context"
	"math"
	"sync"
	"time"
)

const (
	lateScoreMax  = 8
	firstLimit    = 4
	newWaitMax    = 5 * time.Second
	repeatWaitMax = 10 * time.Minute
	// waitingMax bounds the queue of new writes. Further ones are refused at once.
	waitingMax = 10_000
)

// limiter keeps the repeats of late records from multiplying the load of a slow database. The algorithm is that of
// src/client/writing/write-limiter.ts.
type limiter struct {
	lock sync.Mutex
	// lateScore rises with each late save and falls with each timely one. The limit begins at lateScoreMax.
	lateScore int
	// window is nil while there is no limit.
	window *window
	// Each waiting round is a channel for its permit. Repeats go first, because their records are committed.
	repeats, fresh list.List
	// recheck runs admit while rounds wait, in case no save function returns.
	recheck *time.Timer
}

// window counts only the rounds that it admitted itself, and serves as their permit.
type window struct {
	limit, running int
	fastest, lasts time.Duration
	admittedAt     time.Time
}

// saveResult says how long a save function took, and how long it had. It is zero if none ran to its end.
type saveResult struct {
	took, lasts time.Duration
	err         error
}

func newWindow(lasts time.Duration) *window {
	return &window{limit: firstLimit, fastest: math.MaxInt64, lasts: lasts, admittedAt: time.Now()}
}

func (l *limiter) isActive() bool {
	l.lock.Lock()
	defer l.lock.Unlock()
	return l.window != nil
}

// acquire waits for a round's turn. The permit is nil if there is no limit.
func (l *limiter) acquire(ctx context.Context, isRepeat bool) (permit *window, err error) {
	queue, waitMax := &l.fresh, newWaitMax
	if isRepeat {
		queue, waitMax = &l.repeats, repeatWaitMax
	}
	turn := make(chan *window, 1)
	place := l.enqueue(queue, turn)
	if place == nil {
		return nil, ErrSlowDatabase
	}
	select {
	case permit = <-turn:
		return permit, nil
	case <-ctx.Done():
		err = whyDone(ctx)
	case <-time.After(waitMax):
		err = ErrSlowDatabase
	}
	l.lock.Lock()
	queue.Remove(place)
	l.lock.Unlock()
	if len(turn) > 0 {
		l.release(<-turn, saveResult{})
	}
	return nil, err
}

// enqueue returns nil if the queue is full.
func (l *limiter) enqueue(queue *list.List, turn chan *window) *list.Element {
	l.lock.Lock()
	defer l.lock.Unlock()
	defer l.admit()
	if queue == &l.fresh && queue.Len() >= waitingMax {
		return nil
	}
	return queue.PushBack(turn)
}

// release must be called for every round, also with a nil permit.
func (l *limiter) release(permit *window, result saveResult) {
	l.lock.Lock()
	defer l.lock.Unlock()
	defer l.admit()
	if permit != nil {
		permit.running--
	}
	isCurrent := permit == l.window
	switch {
	case result.lasts == 0:
	case result.took >= result.lasts:
		l.lateScore = min(lateScoreMax, l.lateScore+1)
		if l.lateScore == lateScoreMax && isCurrent {
			l.window = newWindow(result.lasts)
		}
	case result.err == nil:
		l.lateScore = max(0, l.lateScore-1)
		if permit == nil || !isCurrent {
			return
		}
		// The limit grows while queueing in the database uses less than a quarter of the spare time.
		permit.fastest = min(permit.fastest, result.took)
		if result.took < permit.fastest+(result.lasts-permit.fastest)/4 {
			permit.limit++
		}
		if l.lateScore == 0 && !l.hasWaiting() {
			l.window = nil
		}
	}
}

func (l *limiter) admit() {
	if l.recheck != nil {
		l.recheck.Stop()
	}
	// Save functions that hang must not keep the permits.
	if l.window != nil && l.hasWaiting() && time.Since(l.window.admittedAt) >= l.window.lasts {
		l.window = newWindow(l.window.lasts)
	}
	for _, queue := range []*list.List{&l.repeats, &l.fresh} {
		for queue.Len() > 0 && (l.window == nil || l.window.running < l.window.limit) {
			if l.window != nil {
				l.window.running++
				l.window.admittedAt = time.Now()
			}
			queue.Remove(queue.Front()).(chan *window) <- l.window
		}
	}
	if l.hasWaiting() {
		left := l.window.lasts - time.Since(l.window.admittedAt)
		l.recheck = time.AfterFunc(left, func() { l.release(nil, saveResult{}) })
	}
}

func (l *limiter) hasWaiting() bool { return l.repeats.Len()+l.fresh.Len() > 0 }
