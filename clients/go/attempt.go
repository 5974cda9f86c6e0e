package seqsvr

import (
	"math"
	"time"
)

// commitShare is the part of a number's time that must be left for the COMMIT.
const commitShare = 0.1

// attempt watches the writes in one run of a transaction's work, including those of nested scopes. scopeLock guards it.
type attempt struct {
	running map[*watchedWrite]bool
	// mostUrgent has the numbers whose time for the commit ends first.
	mostUrgent *Reservation
	// writeErr is the first error of a write since awaitWrites began.
	writeErr  error
	isStopped bool
	changed   chan struct{}
}

// watchedWrite reports the steps of one write to the attempts around it, innermost first.
type watchedWrite struct {
	attempts    []*attempt
	reservation *Reservation
}

func newAttempt() *attempt {
	return &attempt{running: map[*watchedWrite]bool{}, changed: make(chan struct{}, 1)}
}

// awaitWrites returns nil once the work may commit, the error of a write that was still running, or ErrExpired.
func (a *attempt) awaitWrites() error {
	scopeLock.Lock()
	defer scopeLock.Unlock()
	for a.writeErr = nil; a.writeErr == nil; {
		spare := spareOf(a.mostUrgent)
		if spare <= 0 {
			return ErrExpired
		}
		if !a.hasOwnWrites() {
			return nil
		}
		a.awaitChange(spare)
	}
	return a.writeErr
}

// hasOwnWrites ignores the writes of nested transactions, which may be waiting for the locks of this one.
func (a *attempt) hasOwnWrites() bool {
	for write := range a.running {
		if write.attempts[0] == a {
			return true
		}
	}
	return false
}

// stop refuses every further save function, which could commit by itself after the ROLLBACK.
// It waits for the running ones, at most until their numbers have expired.
func (a *attempt) stop() {
	scopeLock.Lock()
	defer scopeLock.Unlock()
	a.isStopped = true
	for write := range a.running {
		for a.running[write] && write.reservation != nil && write.reservation.timeLeft() > 0 {
			a.awaitChange(write.reservation.timeLeft())
		}
	}
}

// awaitChange releases scopeLock while it waits.
func (a *attempt) awaitChange(limit time.Duration) {
	scopeLock.Unlock()
	defer scopeLock.Lock()
	select {
	case <-a.changed:
	case <-time.After(limit):
	}
}

func (a *attempt) notify() {
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

// admit reports that the write begins, or with a reservation, that its save function is about to.
func (w *watchedWrite) admit(reservation *Reservation) error {
	scopeLock.Lock()
	defer scopeLock.Unlock()
	for _, it := range w.attempts {
		if it.isStopped {
			return errTransactionFailed
		}
	}
	w.reservation = reservation
	for _, it := range w.attempts {
		it.running[w] = true
		if spareOf(reservation) < spareOf(it.mostUrgent) {
			it.mostUrgent = reservation
		}
		it.notify()
	}
	return nil
}

func (w *watchedWrite) end(err error) {
	scopeLock.Lock()
	defer scopeLock.Unlock()
	for at, it := range w.attempts {
		delete(it.running, w)
		if at == 0 && it.writeErr == nil {
			it.writeErr = err
		}
		it.notify()
	}
}

// spareOf is unlimited while no write has a number. The limit of Reserve then ends the wait.
func spareOf(r *Reservation) time.Duration {
	if r == nil {
		return math.MaxInt64
	}
	return r.timeLeft() - time.Duration(commitShare*float64(r.lasts))
}
