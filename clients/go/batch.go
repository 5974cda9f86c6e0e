package seqsvr

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// A node takes a command of up to 16 KiB however busy it is. A larger call has a batch to itself.
	batchBytesMax = 16_000
	batchCallsMax = 1_000
	// slowAfter is when the callers of an unanswered batch begin to watch their own time limits and their node.
	slowAfter = 100 * time.Millisecond
	// In SEQ.BATCH, these bytes end a word and a call. UTF-8 has neither.
	wordEnd, callEnd = 0xfe, 0xff
)

// batch has the calls that share one SEQ.BATCH. Until it is sealed, the lock of its queue guards it.
type batch struct {
	route route
	lane  lane
	// ctx is that of the first caller.
	ctx context.Context
	// end is when the last caller gives up.
	end time.Time
	// packed has the words of all calls, and isWithdrawn has an entry for each call.
	packed      []byte
	isWithdrawn []bool
	liveCount   int
	// isDue says that the batch need not wait for further calls. isSealed says that none may join or leave.
	isDue, isSealed bool
	// isLarge says that it counts towards largeBatchesMax while it has a sender.
	isLarge bool

	// done is closed once replies or err is set. woken is closed then too, or at slowAt.
	done, woken chan struct{}
	slowAt      time.Time
	slowTimer   *time.Timer
	// replies is indexed like isWithdrawn.
	replies []any
	err     error
}

func newBatch(ctx context.Context, route route, in lane) *batch {
	b := &batch{route: route, lane: in, ctx: ctx, done: make(chan struct{}), woken: make(chan struct{})}
	b.slowAt, b.slowTimer = time.Now().Add(slowAfter), time.AfterFunc(slowAfter, func() { close(b.woken) })
	return b
}

func packedSizeOf(words []string) int {
	size := len(words)
	for _, word := range words {
		size += len(word)
	}
	return size
}

func (b *batch) hasRoomFor(sizeBytes int) bool {
	return len(b.isWithdrawn) < batchCallsMax && len(b.packed)+sizeBytes <= batchBytesMax
}

// add returns the place of the call. It copies the words, so that they can stay on their caller's stack.
func (b *batch) add(words []string, end time.Time) (at int) {
	for _, word := range words {
		b.packed = append(append(b.packed, word...), wordEnd)
	}
	b.packed[len(b.packed)-1] = callEnd
	if end.After(b.end) {
		b.end = end
	}
	b.isWithdrawn, b.liveCount = append(b.isWithdrawn, false), b.liveCount+1
	return len(b.isWithdrawn) - 1
}

// command has the calls of a sealed batch that were not withdrawn.
func (b *batch) command(ctx context.Context) *redis.Cmd {
	if b.liveCount == len(b.isWithdrawn) {
		return redis.NewCmd(ctx, "SEQ.BATCH", b.packed)
	}
	calls := bytes.SplitAfter(b.packed, []byte{callEnd})
	var live []byte
	for at, isWithdrawn := range b.isWithdrawn {
		if !isWithdrawn {
			live = append(live, calls[at]...)
		}
	}
	return redis.NewCmd(ctx, "SEQ.BATCH", live)
}

// context returns the context for go-redis and its hooks. That of a lone call has the caller's values and ends with it.
// No caller can cancel a shared one.
func (b *batch) context() context.Context {
	patient := patientContext{b.ctx, b.end}
	if len(b.isWithdrawn) > 1 {
		patient.Context = context.Background()
	}
	if deadline, isSet := patient.Context.Deadline(); isSet && deadline.Before(patient.end) {
		patient.end = deadline
	}
	return patient
}

// patientContext has a later deadline for sockets. With ContextTimeoutEnabled, go-redis would otherwise drop a
// handshake when its caller's time ends, so that calls with a short timeout could never connect.
type patientContext struct {
	context.Context
	end time.Time
}

func (c patientContext) Deadline() (time.Time, bool) { return c.end.Add(silenceMax), true }

// finish takes the result of SEQ.BATCH, and wakes the callers.
func (b *batch) finish(reply any, err error) {
	replies := b.repliesIn(reply)
	switch {
	case redis.HasErrorPrefix(err, "REFUSED unknown command"):
		const text = "seqsvr: this library needs nodes of 0.13.0 or later, so upgrade %s first: %w"
		b.err = withCode("PROTOCOL", fmt.Errorf(text, b.route.node.address, err))
	case err != nil:
		b.err = err
	case len(replies) != b.liveCount:
		b.err = unexpectedReply("SEQ.BATCH", reply)
	case len(replies) == len(b.isWithdrawn):
		b.replies = replies
	default:
		b.replies = make([]any, len(b.isWithdrawn))
		for at, isWithdrawn := range b.isWithdrawn {
			if !isWithdrawn {
				b.replies[at], replies = replies[0], replies[1:]
			}
		}
	}
	close(b.done)
	if b.slowTimer.Stop() {
		close(b.woken)
	}
}

// repliesIn gives each call its own item. One that begins with "=" has the numbers of several calls, which become
// pointers into one slice, so that they cost no allocation each.
func (b *batch) repliesIn(reply any) []any {
	items, _ := reply.([]any)
	replies := make([]any, 0, b.liveCount)
	for _, item := range items {
		text, _ := item.(string)
		if !strings.HasPrefix(text, "=") {
			replies = append(replies, item)
			continue
		}
		numbers := strings.Split(text[1:], " ")
		for at := range numbers {
			replies = append(replies, &numbers[at])
		}
	}
	return replies
}

// resultAt returns the reply to one call of a finished batch, or its receipt if the node is still working on it.
func (b *batch) resultAt(at int) (reply any, receipt string, err error) {
	if b.err != nil {
		return nil, "", b.err
	}
	switch text, _ := b.replies[at].(string); {
	case strings.HasPrefix(text, "?"):
		return nil, text, nil
	case strings.HasPrefix(text, "!"):
		return nil, "", replyError(text[1:])
	}
	return b.replies[at], "", nil
}
