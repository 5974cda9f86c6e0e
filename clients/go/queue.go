package seqsvr

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// While a lane has eagerBatchesMax in flight, its next batch gathers calls until one ends, or for gatherFor.
	// So a lone call never waits, and calls to a distant node do not wait for each other's round trips.
	eagerBatchesMax = 2
	gatherFor       = time.Millisecond
	// Readers have at most largeBatchesMax in flight that exceed largeBytes. A node serves its connections in turn, so
	// a write would otherwise wait for all the polls of devices that come online together.
	largeBatchesMax = 3
	largeBytes      = 4_000
	// writersShare says that readers leave one in so many connections to writers, and at least one if there are two.
	writersShare = 4
	// receiptsShare says that the calls of slow owners use one in so many connections, and at least one.
	receiptsShare = 8
)

// lane groups the calls that may share a batch.
type lane int

const (
	writersLane lane = iota
	readersLane
	// receiptsLane has the calls of slow owners, with which a node would hold new calls back.
	receiptsLane
	laneCount
)

type laneState struct {
	// waiting has the batches without a sender, oldest first. Each has a caller, who leaves at its deadline.
	waiting []*batch
	// newest may take further calls, unless it is sealed.
	newest *batch
	// These are the sizes of the last sealed batch, and so the likely ones of the next.
	lastCount, lastBytes int
	// busyCount counts the batches that have a sender.
	busyCount, busyMax int
	// largeCount counts those of them that are large.
	largeCount int
}

// sendQueue gathers the calls for one node into batches, and gives these to its senders. If all connections are busy,
// the lanes take turns, so that neither readers nor writers starve.
type sendQueue struct {
	sendersMax int
	// startSender must call nextOrExit until that returns nil.
	startSender func(*batch)

	lock     sync.Mutex
	states   [laneCount]laneState
	lastTurn lane
	// idle has the inbox of each sender that holds a connection and has no work.
	idle        []chan *batch
	senderCount int
}

func newSendQueue(sendersMax int, startSender func(*batch)) *sendQueue {
	return &sendQueue{sendersMax: sendersMax, startSender: startSender, states: [laneCount]laneState{
		writersLane:  {busyMax: sendersMax},
		readersLane:  {busyMax: max(1, sendersMax-max(1, sendersMax/writersShare))},
		receiptsLane: {busyMax: max(1, sendersMax/receiptsShare)},
	}}
}

// add puts a call into a batch that has not been sent, and returns its place.
func (q *sendQueue) add(ctx context.Context, words []string, end time.Time, route route, in lane) (*batch, int) {
	sizeBytes := packedSizeOf(words)
	q.lock.Lock()
	defer q.lock.Unlock()
	state := &q.states[in]
	b := state.newest
	// A batch keeps to one route, because that decides how its connection is checked.
	if b == nil || b.route != route || !b.hasRoomFor(sizeBytes) {
		if b != nil {
			b.isDue = true
		}
		b = newBatch(ctx, route, in)
		b.packed, b.isWithdrawn = make([]byte, 0, max(sizeBytes, state.lastBytes)), make([]bool, 0, state.lastCount)
		state.newest, state.waiting = b, append(state.waiting, b)
		if q.dispatch(); len(state.waiting) > 0 {
			q.endGatheringLater(b)
		}
	}
	return b, b.add(words, end)
}

func (q *sendQueue) endGatheringLater(b *batch) {
	time.AfterFunc(gatherFor, func() {
		q.lock.Lock()
		defer q.lock.Unlock()
		b.isDue = true
		q.dispatch()
	})
}

// withdraw reports whether the call's batch was not sealed yet. The call is then never sent.
func (q *sendQueue) withdraw(b *batch, at int) bool {
	q.lock.Lock()
	defer q.lock.Unlock()
	if b.isSealed {
		return false
	}
	b.isWithdrawn[at] = true
	if b.liveCount--; b.liveCount == 0 {
		q.sealLocked(b)
		state := &q.states[b.lane]
		state.waiting = slices.DeleteFunc(state.waiting, func(other *batch) bool { return other == b })
	}
	return true
}

// seal must come BEFORE a batch is packed: a call that joined later would get a number from before its start.
func (q *sendQueue) seal(b *batch) {
	q.lock.Lock()
	defer q.lock.Unlock()
	q.sealLocked(b)
}

func (q *sendQueue) sealLocked(b *batch) {
	b.isSealed = true
	if state := &q.states[b.lane]; state.newest == b {
		state.newest, state.lastCount, state.lastBytes = nil, len(b.isWithdrawn), len(b.packed)
	}
}

// next ends a sender's work on a batch, and returns its next one. If there is none, it will arrive in inbox.
func (q *sendQueue) next(sent *batch, inbox chan *batch) *batch {
	q.lock.Lock()
	defer q.lock.Unlock()
	b := q.takeAfter(sent)
	if b == nil {
		q.idle = append(q.idle, inbox)
	}
	return b
}

// endIdle reports whether the sender was still idle. Otherwise its inbox has a batch.
func (q *sendQueue) endIdle(inbox chan *batch) bool {
	q.lock.Lock()
	defer q.lock.Unlock()
	at := slices.Index(q.idle, inbox)
	if at >= 0 {
		q.idle = slices.Delete(q.idle, at, at+1)
	}
	return at >= 0
}

// nextOrExit is next for a sender that has returned its connection. If there is no batch, the sender must end.
func (q *sendQueue) nextOrExit(sent *batch) *batch {
	q.lock.Lock()
	defer q.lock.Unlock()
	b := q.takeAfter(sent)
	if b == nil {
		q.senderCount--
	}
	return b
}

// takeAfter takes a nil batch from a sender that was idle.
func (q *sendQueue) takeAfter(sent *batch) *batch {
	if sent != nil {
		state := &q.states[sent.lane]
		if state.busyCount--; sent.isLarge {
			state.largeCount--
		}
	}
	defer q.dispatch()
	return q.take()
}

// dispatch gives each batch that may go to an idle sender, or else to a new one.
func (q *sendQueue) dispatch() {
	for len(q.idle) > 0 || q.senderCount < q.sendersMax {
		b := q.take()
		if b == nil {
			return
		}
		if last := len(q.idle) - 1; last >= 0 {
			q.idle[last] <- b
			q.idle = q.idle[:last]
		} else {
			q.senderCount++
			go q.startSender(b)
		}
	}
}

func (q *sendQueue) take() *batch {
	for range laneCount {
		q.lastTurn = (q.lastTurn + 1) % laneCount
		state := &q.states[q.lastTurn]
		if len(state.waiting) == 0 || state.busyCount == state.busyMax {
			continue
		}
		b := state.waiting[0]
		b.isLarge = b.lane == readersLane && len(b.packed) > largeBytes
		if (!b.isDue && state.busyCount >= eagerBatchesMax) || (b.isLarge && state.largeCount == largeBatchesMax) {
			continue
		}
		state.waiting = slices.Delete(state.waiting, 0, 1)
		if state.busyCount++; b.isLarge {
			state.largeCount++
		}
		return b
	}
	return nil
}
