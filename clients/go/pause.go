package seqsvr

import (
	"context"
	"sync"
	"time"
)

// pauseShare says that a call joins a pause of which less than one in so many parts has passed.
const pauseShare = 10

// pauses gives the calls that fail together, such as those of one batch, one timer until their resend.
type pauses struct {
	lock sync.Mutex
	// latest has the last pause of each length.
	latest map[time.Duration]pause
}

type pause struct {
	end  time.Time
	over chan struct{}
}

// wait returns after about that length, or earlier at the caller's end or with its context.
func (p *pauses) wait(ctx context.Context, length time.Duration, end time.Time) {
	if left := time.Until(end); left < length {
		sleep(ctx, left)
		return
	}
	select {
	case <-p.join(length):
	case <-ctx.Done():
	}
}

func (p *pauses) join(length time.Duration) <-chan struct{} {
	p.lock.Lock()
	defer p.lock.Unlock()
	if time.Until(p.latest[length].end) <= length-length/pauseShare {
		over := make(chan struct{})
		p.latest[length] = pause{time.Now().Add(length), over}
		time.AfterFunc(length, func() { close(over) })
	}
	return p.latest[length].over
}
