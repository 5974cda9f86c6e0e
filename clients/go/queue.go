package seqsvr

import (
	"container/list"
	"slices"
	"sync"
)

const (
	// Longer pipelines gain little, and would wake so many readers at once that a writer waits for the processor.
	pipelineCommandsMax = 64
	// A pipeline takes no further command at this size, so that its replies fit the buffers of a socket.
	pipelineBytesMax = 16 << 10
	// Beyond pipelineCommandsFree, a pipeline takes only its connection's part of a burst. A node forwards the commands
	// of one connection on one counter one at a time, so a long pipeline would be slow while other connections idle.
	pipelineCommandsFree = 16
	// writersShare says that readers leave one in so many connections to writers, and at least one if there are two.
	writersShare = 4
)

// lane groups the requests that wait together. A pipeline has requests of only one lane.
type lane struct {
	isReader bool
	// A resent command goes alone. Its owner may be down, which would delay all replies behind its own.
	isResend bool
}

// lanes lists all lanes in the order of their turns.
var lanes = [...]lane{{}, {isReader: true}, {isResend: true}, {isReader: true, isResend: true}}

// sendQueue gives the requests for one node to its senders. A request waits only while it may use no connection, and
// at most until its caller's deadline. The lanes then take turns, so that neither readers nor writers starve.
type sendQueue struct {
	sendersMax, readersMax int

	lock sync.Mutex
	// waiting and lastTurn are indexed like lanes.
	waiting  [len(lanes)]list.List
	lastTurn int
	// idle has the inbox of each sender that holds a connection and has no work.
	idle []chan []*request
	// readerCount counts the senders that are busy with readers' requests.
	senderCount, readerCount int
}

func newSendQueue(sendersMax int) *sendQueue {
	return &sendQueue{sendersMax: sendersMax, readersMax: max(1, sendersMax-max(1, sendersMax/writersShare))}
}

// add gives a request to an idle sender or queues it, unless the caller must start a sender for it.
func (q *sendQueue) add(r *request) (needsSender bool) {
	q.lock.Lock()
	defer q.lock.Unlock()
	if (len(q.idle) == 0 && q.senderCount == q.sendersMax) || !q.tryUse(r.lane) {
		r.place = q.waitingIn(r.lane).PushBack(r)
		return false
	}
	if last := len(q.idle) - 1; last >= 0 {
		q.idle[last] <- []*request{r}
		q.idle = q.idle[:last]
		return false
	}
	q.senderCount++
	return true
}

// withdraw reports whether the request was still waiting. It is then never sent.
func (q *sendQueue) withdraw(r *request) bool {
	q.lock.Lock()
	defer q.lock.Unlock()
	if r.place == nil {
		return false
	}
	q.remove(r)
	return true
}

// next ends a sender's work on a batch, and returns its next one. If there is none, it will arrive in inbox.
func (q *sendQueue) next(sent []*request, inbox chan []*request) []*request {
	q.lock.Lock()
	defer q.lock.Unlock()
	q.endUse(sent)
	batch := q.take()
	if batch == nil {
		q.idle = append(q.idle, inbox)
	}
	return batch
}

// endIdle reports whether the sender was still idle. Otherwise its inbox has requests.
func (q *sendQueue) endIdle(inbox chan []*request) bool {
	q.lock.Lock()
	defer q.lock.Unlock()
	at := slices.Index(q.idle, inbox)
	if at >= 0 {
		q.idle = slices.Delete(q.idle, at, at+1)
	}
	return at >= 0
}

// nextOrExit is next for a sender that has returned its connection. If there are no requests, the sender must end.
func (q *sendQueue) nextOrExit(sent []*request) []*request {
	q.lock.Lock()
	defer q.lock.Unlock()
	q.endUse(sent)
	batch := q.take()
	if batch == nil {
		q.senderCount--
	}
	return batch
}

func (q *sendQueue) take() []*request {
	for range lanes {
		q.lastTurn = (q.lastTurn + 1) % len(lanes)
		if in := lanes[q.lastTurn]; q.waitingIn(in).Len() > 0 && q.tryUse(in) {
			return q.takeFrom(in)
		}
	}
	return nil
}

// takeFrom keeps to one route, because that decides how the connection is checked.
func (q *sendQueue) takeFrom(from lane) []*request {
	waiting := q.waitingIn(from)
	countMax := min(max(pipelineCommandsFree, waiting.Len()/q.sendersMax), pipelineCommandsMax)
	if from.isResend {
		countMax = 1
	}
	batch := make([]*request, 0, min(countMax, waiting.Len()))
	for sizeBytes := 0; len(batch) < cap(batch) && sizeBytes < pipelineBytesMax; {
		r := waiting.Front().Value.(*request)
		if len(batch) > 0 && r.route != batch[0].route {
			break
		}
		q.remove(r)
		batch, sizeBytes = append(batch, r), sizeBytes+r.sizeBytes()
	}
	return batch
}

func (q *sendQueue) waitingIn(in lane) *list.List {
	return &q.waiting[slices.Index(lanes[:], in)]
}

func (q *sendQueue) remove(r *request) {
	q.waitingIn(r.lane).Remove(r.place)
	r.place = nil
}

// tryUse counts a connection for a lane, unless that would exceed the readers' share.
func (q *sendQueue) tryUse(in lane) bool {
	if in.isReader {
		if q.readerCount == q.readersMax {
			return false
		}
		q.readerCount++
	}
	return true
}

// endUse undoes tryUse for a batch. A sender that was idle has none.
func (q *sendQueue) endUse(sent []*request) {
	if len(sent) > 0 && sent[0].lane.isReader {
		q.readerCount--
	}
}
