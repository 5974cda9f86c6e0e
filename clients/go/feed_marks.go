package seqsvr

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

const (
	retryBusyEvery = 100 * time.Millisecond
	// A busy counter gets a waiting raise once its mark has not moved for raiseWaitAfter.
	raiseWaitAfter = 200 * time.Millisecond
	// New writers queue behind a waiting raise, and must still commit within the write timeout.
	raiseWaitMin = 500 * time.Millisecond
	raiseWaitMax = 4 * time.Second
	// The pause after a waiting raise is pauseFactor times its length, or the previous pause if the mark has not moved.
	pauseFactor = 3
	// Without such long pauses, the feeds of several processes would take turns blocking the counter's writers.
	pauseMax = 2 * time.Minute
	// The retries of a counter end after unwantedMax without a caller. Devices that still wait then ask again.
	unwantedMax = 30 * time.Second
)

// marks raises the marks of one feed. Callers never wait for a writer: busy counters are raised in the background.
type marks struct {
	raises *raises
	delays *delayLog

	lock sync.Mutex
	// busy is empty unless retryWhileBusy runs, which alone deletes from it.
	busy map[string]*busyCounter
	// waiting is the counter of the one waiting raise, or nil.
	waiting *busyCounter
}

type busyCounter struct {
	key        string
	upTo, mark int64
	// Its next waiting raise lasts up to wait, and starts no sooner than dueAt.
	wait            time.Duration
	dueAt, wantedAt time.Time
	// pause is the last one, or 0 if the mark has moved since. Even then, no waiting raise starts before restsUntil.
	pause      time.Duration
	restsUntil time.Time
	// Devices have waited for this mark since heldSince. The newest of them waits until wantedBy ends.
	wantedBy  context.Context
	heldSince time.Time
	changed   chan struct{}
	report    func(error)
}

func newMarks(raises *raises, delays *delayLog) *marks {
	return &marks{raises: raises, delays: delays, busy: map[string]*busyCounter{}}
}

// queue begins to raise each key to its stable number. A feed without the mark has no marks, and gets no raises.
func (m *marks) queue(upTos map[string]int64) map[string]*raise {
	if m == nil {
		return nil
	}
	return m.raises.add(upTos)
}

// purgedOf returns the highest purged number, from a call that begins after this one.
func (m *marks) purgedOf(ctx context.Context, key string) (int64, error) {
	answer, err := m.raises.await(ctx, m.raises.add(map[string]int64{key: 0})[key])
	return answer.purged, err
}

// await returns a mark of at most upTo. If it is lower, the channel closes when it is worth asking again.
func (m *marks) await(ctx context.Context, own *raise, upTo int64, report func(error)) (marked, <-chan struct{}, error) {
	answer, err := m.raises.await(ctx, own)
	key, mark, purged := own.key, answer.mark, answer.purged
	m.lock.Lock()
	defer m.lock.Unlock()
	busy := m.busy[key]
	if err != nil || (busy == nil && mark >= upTo) {
		return marked{min(mark, upTo), purged}, nil, err
	}
	if busy == nil {
		dueAt := time.Now().Add(raiseWaitAfter)
		busy = &busyCounter{key: key, wait: raiseWaitMin, dueAt: dueAt, changed: make(chan struct{}), report: report}
		if m.busy[key] = busy; len(m.busy) == 1 {
			go m.retryWhileBusy()
		}
	}
	if busy.observe(mark); busy.mark >= upTo {
		return marked{upTo, purged}, nil, nil
	}
	if busy.mark >= busy.upTo {
		busy.heldSince = time.Now()
	}
	busy.upTo, busy.wantedAt, busy.wantedBy = max(busy.upTo, upTo), time.Now(), ctx
	m.delays.noteHeldMark(key, busy.mark, busy.heldSince)
	return marked{busy.mark, purged}, busy.changed, nil
}

func (m *marks) retryWhileBusy() {
	for sleep(m.raises.ctx, retryBusyEvery) {
		upTos, isBusy := m.plan()
		if !isBusy {
			return
		}
		for _, added := range m.raises.add(upTos) {
			answer, err := m.raises.await(m.raises.ctx, added)
			m.lock.Lock()
			busy := m.busy[added.key]
			if busy.observe(answer.mark); err != nil {
				busy.giveUp() // Its devices report the error, and have their own backoff.
			}
			m.lock.Unlock()
		}
	}
}

// plan starts the waiting raise that has been due the longest, and returns the counters to retry.
func (m *marks) plan() (upTos map[string]int64, isBusy bool) {
	m.lock.Lock()
	defer m.lock.Unlock()
	upTos = map[string]int64{}
	var first *busyCounter
	for key, busy := range m.busy {
		isDue := time.Now().After(busy.dueAt)
		switch {
		case busy.mark >= busy.upTo:
			// The entry outlasts its pause, which also applies if the counter becomes busy again.
			if isDue && busy != m.waiting {
				delete(m.busy, key)
			}
		case time.Since(busy.wantedAt) > unwantedMax:
			busy.giveUp()
		default:
			if busy.wantedBy.Err() == nil {
				m.delays.noteHeldMark(key, busy.mark, busy.heldSince)
			}
			upTos[key] = busy.upTo
			if isDue && (first == nil || busy.dueAt.Before(first.dueAt)) {
				first = busy
			}
		}
	}
	if first != nil && m.waiting == nil {
		m.waiting = first
		go m.waitFor(first, first.mark, fmt.Sprintf(`[%s,"%d",%d]`, first.key, first.upTo, first.wait.Milliseconds()))
	}
	return upTos, len(m.busy) > 0
}

func (m *marks) waitFor(busy *busyCounter, markBefore int64, entry string) {
	startedAt := time.Now()
	ctx, cancel := withTimeout(m.raises.ctx, "RaiseMarks", m.raises.timeout+raiseWaitMax)
	defer cancel()
	var marks []int64
	err := m.raises.abandoned.checkRoom(busy.key)
	if err == nil {
		marks, err = m.raises.call(ctx, []string{busy.key}, []string{entry})
	}
	length := min(time.Since(startedAt), raiseWaitMax)
	if err != nil && m.raises.ctx.Err() == nil {
		busy.report(err)
	}
	m.lock.Lock()
	defer m.lock.Unlock()
	if err == nil {
		busy.observe(marks[0])
	}
	// A timeout thus doubles the next wait, and short transactions shrink it again.
	busy.wait = min(max(2*length, raiseWaitMin), raiseWaitMax)
	if busy.mark == markBefore {
		busy.pause = min(pauseFactor*max(length, busy.pause), pauseMax)
	}
	rest := max(pauseFactor*length, raiseWaitAfter)
	busy.restsUntil = time.Now().Add(rest)
	busy.dueAt = time.Now().Add(max(rest, busy.pause-rand.N(busy.pause/4+1)))
	m.waiting = nil
}

func (b *busyCounter) observe(mark int64) {
	if mark > b.mark {
		b.mark, b.pause, b.heldSince = mark, 0, time.Now()
		b.dueAt = time.Now().Add(max(time.Until(b.restsUntil), raiseWaitAfter))
		b.notify()
	}
}

func (b *busyCounter) giveUp() {
	b.upTo = b.mark
	b.notify()
}

func (b *busyCounter) notify() {
	close(b.changed)
	b.changed = make(chan struct{})
}
