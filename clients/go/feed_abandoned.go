package seqsvr

import (
	"sync"
	"time"
)

// A queue refuses new calls while abandonedMax run on after their timeout, or abandonedPerSlot for each of its slots
// if that is more. One key gets half of that.
const (
	abandonedMax     = 100
	abandonedPerSlot = 10
)

// abandoned counts the calls of a callback that have timed out, and have not returned yet.
type abandoned struct {
	name  string
	limit int

	lock  sync.Mutex
	total int
	byKey map[string]int
}

func newAbandoned(name string, slotCount int) *abandoned {
	return &abandoned{name: name, limit: max(abandonedMax, abandonedPerSlot*slotCount), byKey: map[string]int{}}
}

func (a *abandoned) checkRoom(key string) error {
	a.lock.Lock()
	defer a.lock.Unlock()
	if a.total >= a.limit || a.byKey[key] >= a.limit/2 {
		return exhausted("%d calls of %s have timed out and still not returned", a.total, a.name)
	}
	return nil
}

// watch counts a call from its timeout until the returned function is called. It then also releases its slots.
func (a *abandoned) watch(timeout time.Duration, keys []string, releases ...func()) (end func()) {
	timer := time.AfterFunc(timeout, func() {
		a.count(keys, 1)
		for _, release := range releases {
			release()
		}
	})
	return func() {
		if !timer.Stop() {
			a.count(keys, -1)
		}
	}
}

func (a *abandoned) count(keys []string, change int) {
	a.lock.Lock()
	defer a.lock.Unlock()
	a.total += change
	for _, key := range keys {
		if a.byKey[key] += change; a.byKey[key] == 0 {
			delete(a.byKey, key)
		}
	}
}
