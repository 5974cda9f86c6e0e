package seqsvr

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	pingEvery   = time.Second
	silenceMax  = 5 * time.Second
	warnEvery   = time.Second
	rereadAfter = time.Second
	// refusedFor is how long a follower that has worked outlasts refusals, such as those of a token's rotation.
	refusedFor = 30 * time.Second
	// A follower stays for one to two times stayFor with a working node after the client has chosen another. Followers
	// that moved together would wait for each other. A stopping node closes their connections earlier, one by one.
	stayFor = 10 * time.Second
	// channelsPerCommand keeps a SUBSCRIBE of the longest keys below the node's limit of 1 MiB, and its work short.
	channelsPerCommand = 250
	// probesMax refused channels are retried with each PING, and retriesPerAdmission more for each that is admitted. A
	// full port then costs the same however many wait, and the retries double with each round trip once it has room.
	probesMax           = 16
	retriesPerAdmission = 2
	warnOfRoomEvery     = time.Minute
	// These begin the names of channels. Only a feed needs the recent numbers.
	earlyChannel  = "early:"
	recentChannel = "early+recent:"
)

// Range tells a reader what to read from its primary database: the records above After, up to ShowUpTo. UpTo is its
// next cursor. ShowUpTo equals UpTo, except in FollowEarly, where the records between them come again.
type Range struct{ After, UpTo, ShowUpTo int64 }

// Follow calls read with adjacent ranges from cursor on, in which no record can appear any more. A new reader starts
// at 0. If read fails, its range comes again after a second. Each device of a user makes a call of its own.
//
// Follow outlasts any outage. It returns the cause of ctx, ErrClosed, ErrCursorAhead, or why it cannot continue: the
// counter is invalid, the Redis client is closed, or the token, the node's certificate or its cluster is refused.
func (c *Client) Follow(ctx context.Context, counter Counter, cursor int64, read func(Range) error) error {
	terms := followTerms{prefix: earlyChannel}
	return c.follow(ctx, counter, cursor, terms, func(next Range, _ stability) error { return read(next) })
}

// FollowEarly is Follow, and also calls read whenever a record was committed behind one that is still being written.
func (c *Client) FollowEarly(ctx context.Context, counter Counter, cursor int64, read func(Range) error) error {
	terms := followTerms{prefix: earlyChannel, isEarly: true}
	return c.follow(ctx, counter, cursor, terms, func(next Range, _ stability) error { return read(next) })
}

type followTerms struct {
	prefix  string
	isEarly bool
}

func (c *Client) follow(
	ctx context.Context, counter Counter, cursor int64, terms followTerms, read func(Range, stability) error,
) error {
	if err := counter.check(); err != nil {
		return err
	}
	if cursor < 0 {
		return invalid("a cursor must be at least 0, got %d", cursor)
	}
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer context.AfterFunc(c.follower.ctx, func() { end(ErrClosed) })()
	c.closeWhenDropped()
	channel, leave := c.follower.join(terms.prefix + counter.kind + ":" + counter.name)
	defer leave()
	for isChecked := false; ctx.Err() == nil; {
		now := c.follower.stateOf(channel)
		if now.err != nil {
			return now.err
		}
		var err error
		if now.isKnown && !isChecked && cursor > max(now.upTo, now.latest) {
			// The node may lag, so only the owner can reject the cursor.
			if _, err = c.Stable(ctx, counter, cursor); err != nil && !isTransient(err) {
				return err
			}
		}
		isChecked = isChecked || (now.isKnown && err == nil)
		next := Range{After: cursor, UpTo: max(cursor, now.upTo), ShowUpTo: max(cursor, now.upTo)}
		if terms.isEarly {
			next.ShowUpTo = max(next.UpTo, now.latest)
		}
		if next.ShowUpTo > cursor {
			err = read(next, now.stability)
		}
		if err != nil {
			if sleep(ctx, rereadAfter) {
				warn(fmt.Sprintf("a read of %+q failed, and is repeated", counter.name), err)
			}
			continue
		}
		cursor = next.UpTo
		select {
		case <-now.outdated:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// state is the newest message of a channel. outdated is closed when the next one arrives, even if that is equal.
type state struct {
	stability
	isKnown  bool
	err      error
	outdated chan struct{}
}

type channel struct {
	state
	name        string
	readerCount int
	// place is nil unless the channel is in the follower's refused list.
	place *list.Element
	// isRetried holds from a retry until the next state.
	isRetried bool
}

// follower keeps one connection subscribed to the channels that have readers.
type follower struct {
	ctx   context.Context
	stop  context.CancelFunc
	start func()
	wake  chan struct{}
	// These three belong to the goroutine of run. Any subscription's message resets the last two.
	hasWorked    bool
	refusedSince time.Time
	wrongNode    wrongNodeTimer

	lock     sync.Mutex
	channels map[string]*channel
	// changed has the channels that the connection must subscribe to, or unsubscribe from if they have no reader.
	changed  map[string]bool
	warnedAt time.Time
	// refused has each channel that waits for a retry once, oldest first. refusal is the node's last reason.
	refused      list.List
	refusal      string
	roomWarnings pace
}

func newFollower(nodes *nodes) *follower {
	f := &follower{wake: make(chan struct{}, 1), channels: map[string]*channel{}, changed: map[string]bool{}}
	f.ctx, f.stop = context.WithCancel(context.Background())
	f.start = sync.OnceFunc(func() { go f.run(nodes) })
	return f
}

// run replaces the connection after EVERY error. go-redis reconnects by itself, but drops the errors of doing so, and
// subscribes again in one command that may exceed the node's limit.
func (f *follower) run(nodes *nodes) {
	for f.ctx.Err() == nil {
		if !f.noteAllChanged() {
			f.wrongNode = wrongNodeTimer{}
			select {
			case <-f.wake:
			case <-f.ctx.Done():
			}
			continue
		}
		route, err := nodes.current(f.ctx)
		if err != nil {
			return
		}
		if err = f.serve(nodes, route); err == errMoved || route.chosen.Err() != nil {
			continue
		}
		nodes.noteError(route.node, err)
		if f.ctx.Err() == nil && f.isFinal(err) {
			f.endAll(fmt.Errorf("seqsvr: the follower cannot continue: %w", err))
			f.wrongNode = wrongNodeTimer{}
		}
		if sleep(f.ctx, resendEvery) && !isWrongNode(err) {
			warn("the follower has lost its connection", err)
		}
	}
}

func (f *follower) isFinal(err error) bool {
	if isExpired := f.wrongNode.expires(err); isWrongNode(err) || !isRefusal(err) {
		return isExpired
	}
	if f.refusedSince.IsZero() {
		f.refusedSince = time.Now()
	}
	return !f.hasWorked || errors.Is(err, redis.ErrClosed) || time.Since(f.refusedSince) >= refusedFor
}

func (f *follower) endAll(err error) {
	f.lock.Lock()
	defer f.lock.Unlock()
	for _, channel := range f.channels {
		close(channel.outdated)
		channel.state = state{err: err}
	}
	clear(f.channels)
}

// noteAllChanged prepares for a new connection, and reports whether any channel needs one.
func (f *follower) noteAllChanged() bool {
	f.lock.Lock()
	defer f.lock.Unlock()
	f.retry(f.refused.Len())
	clear(f.changed)
	for name := range f.channels {
		f.noteChange(name)
	}
	return len(f.channels) > 0
}

func (f *follower) join(name string) (joined *channel, leave func()) {
	f.start()
	f.lock.Lock()
	defer f.lock.Unlock()
	if f.channels[name] == nil {
		f.channels[name] = &channel{name: name, outdated: make(chan struct{})}
		f.noteChange(name)
	}
	joined = f.channels[name]
	joined.readerCount++
	return joined, func() {
		f.lock.Lock()
		defer f.lock.Unlock()
		if joined.readerCount--; joined.readerCount == 0 && f.channels[name] == joined {
			f.remove(joined)
		}
	}
}

// remove ends a channel, and offers its room to one that waits.
func (f *follower) remove(ended *channel) {
	delete(f.channels, ended.name)
	f.noteChange(ended.name)
	if !f.stopWaiting(ended) {
		f.retry(1)
	}
}

// stopWaiting reports whether the channel was waiting for a retry.
func (f *follower) stopWaiting(it *channel) bool {
	if it.place == nil {
		return false
	}
	f.refused.Remove(it.place)
	it.place = nil
	return true
}

// retry subscribes again to the count channels that have waited longest.
func (f *follower) retry(count int) {
	for range min(count, f.refused.Len()) {
		oldest := f.refused.Front().Value.(*channel)
		f.stopWaiting(oldest)
		oldest.isRetried = true
		f.noteChange(oldest.name)
	}
}

func (f *follower) probe() {
	f.lock.Lock()
	defer f.lock.Unlock()
	if f.refused.Len() > 0 && f.roomWarnings.take(warnOfRoomEvery) {
		remedy := "spread the followers over more gateways, or raise the quota if the cause names one"
		warn(fmt.Sprintf("%d channels wait for room: %s", f.refused.Len(), remedy), f.refusal)
	}
	f.retry(probesMax)
}

func (f *follower) stateOf(channel *channel) state {
	f.lock.Lock()
	defer f.lock.Unlock()
	return channel.state
}

func (f *follower) noteChange(name string) {
	f.changed[name] = true
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// serve uses one connection until it fails or falls silent, or until it is time to move to another node.
func (f *follower) serve(nodes *nodes, route route) error {
	if route.isBarred {
		return route.err
	}
	ctx, fail := context.WithCancelCause(f.ctx)
	defer fail(nil)
	defer context.AfterFunc(route.usable, func() { fail(errMoved) })()
	var isDelivering atomic.Bool
	defer context.AfterFunc(route.chosen, func() {
		if isDelivering.Load() {
			sleep(ctx, stayFor+rand.N(stayFor))
		}
		fail(errMoved)
	})()
	// Without a timeout of its own, a handshake with a frozen node could last forever.
	rdb := route.node.redis.WithTimeout(silenceMax)
	if route.isPoolUnchecked {
		nodes.checkOnConnect(route.node, rdb.Options()) // WithTimeout has copied the options of the caller.
	}
	pubsub := rdb.Subscribe(ctx)
	// This connects once. Otherwise the sender and the receiver would each wait for a frozen node in turn.
	connected := make(chan error, 1)
	go func() {
		connected <- pubsub.Ping(ctx)
		<-ctx.Done()
		pubsub.Close() // This ends a read, but could not have ended the handshake.
	}()
	select {
	case err := <-connected:
		if err != nil {
			return err
		}
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	var sender sync.WaitGroup
	defer sender.Wait()
	sender.Go(func() { fail(f.send(ctx, pubsub)) })
	for ctx.Err() == nil {
		reply, err := pubsub.ReceiveTimeout(ctx, silenceMax)
		if err != nil {
			fail(err)
		} else if message, isMessage := reply.(*redis.Message); isMessage {
			f.hasWorked, f.refusedSince, f.wrongNode = true, time.Time{}, wrongNodeTimer{}
			isDelivering.Store(true)
			f.receive(message.Channel, message.Payload)
		}
	}
	return context.Cause(ctx)
}

func (f *follower) send(ctx context.Context, pubsub *redis.PubSub) (err error) {
	pings := time.NewTicker(pingEvery)
	defer pings.Stop()
	for err == nil {
		select {
		case <-ctx.Done():
			return nil
		case <-pings.C:
			f.probe()
			err = pubsub.Ping(ctx)
		case <-f.wake:
		}
		added, removed := f.takeChanges()
		if err == nil {
			err = sendInChunks(ctx, pubsub.Unsubscribe, removed)
		}
		if err == nil {
			err = sendInChunks(ctx, pubsub.Subscribe, added)
		}
	}
	return err
}

func sendInChunks(ctx context.Context, send func(context.Context, ...string) error, names []string) error {
	for chunk := range slices.Chunk(names, channelsPerCommand) {
		if err := send(ctx, chunk...); err != nil {
			return err
		}
	}
	return nil
}

func (f *follower) takeChanges() (added, removed []string) {
	f.lock.Lock()
	defer f.lock.Unlock()
	for name := range f.changed {
		if f.channels[name] != nil {
			added = append(added, name)
		} else {
			removed = append(removed, name)
		}
	}
	clear(f.changed)
	return added, removed
}

func (f *follower) receive(name, text string) {
	f.lock.Lock()
	defer f.lock.Unlock()
	channel := f.channels[name]
	heard, isValid := parseStability(strings.Fields(text))
	next := state{stability: heard, isKnown: true, outdated: make(chan struct{})}
	code := "PROTOCOL"
	if rest, isError := strings.CutPrefix(text, "error "); isError {
		code, _, _ = strings.Cut(rest, " ")
	}
	switch {
	case channel == nil:
		return
	case code == "UNAVAILABLE":
		f.warnOfChannel(fmt.Sprintf("%+q waits for its owner", name), text)
		return
	case code == "RESOURCE_EXHAUSTED":
		f.stopWaiting(channel)
		channel.place, f.refusal = f.refused.PushBack(channel), text
		return
	case !isValid:
		next.err = withCode(code, fmt.Errorf("seqsvr: %+q: %s", name, text))
		f.remove(channel)
	case channel.isRetried:
		channel.isRetried = false
		f.retry(retriesPerAdmission)
	}
	f.stopWaiting(channel)
	close(channel.outdated)
	channel.state = next
}

// warnOfChannel limits the log, because one outage may affect thousands of channels.
func (f *follower) warnOfChannel(what, cause string) {
	if time.Since(f.warnedAt) >= warnEvery {
		f.warnedAt = time.Now()
		warn(what, cause)
	}
}
