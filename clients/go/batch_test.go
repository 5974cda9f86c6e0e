package seqsvr_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
	"seqsvr"
)

const refused = "-REFUSED INVALID_ARGUMENT: not "

// sends is a hook that lists the batches. A next or poll appears as the name of its counter, after a ? for a receipt.
type sends struct {
	lock    sync.Mutex
	batches []string
}

func (*sends) DialHook(next redis.DialHook) redis.DialHook { return next }

func (s *sends) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		s.note(cmd)
		return next(ctx, cmd)
	}
}

func (s *sends) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		s.note(cmds...)
		return next(ctx, cmds)
	}
}

func (s *sends) note(cmds ...redis.Cmder) {
	var names []string
	for _, cmd := range cmds {
		if cmd.Name() != "seq.batch" {
			continue
		}
		for _, words := range callsOf(string(cmd.Args()[1].([]byte))) {
			if strings.HasPrefix(words[0], "?") {
				names = append(names, "?"+words[3])
			} else {
				names = append(names, words[min(2, len(words)-1)])
			}
		}
	}
	s.lock.Lock()
	defer s.lock.Unlock()
	if names != nil {
		s.batches = append(s.batches, strings.Join(names, " "))
	}
}

// crowd makes concurrent calls for uids. The gateway answers a SEQ.NEXT with its uid, unless a rule applies.
type crowd struct {
	*gateway
	sends
	t       *testing.T
	callers sync.WaitGroup
	// firstRules apply to the first command for a uid.
	firstRules map[uint64]rule
}

func testCrowd(t *testing.T, options redis.Options, firstRules map[uint64]rule, body func(*testing.T, *crowd)) {
	testWith(t, options, func(t *testing.T, g *gateway) {
		c := &crowd{gateway: g, t: t, firstRules: map[uint64]rule{}}
		maps.Copy(c.firstRules, firstRules)
		expectNext(t, g.client, "")
		time.Sleep(time.Second)
		g.rdb.AddHook(&c.sends)
		g.script = func(verb string, args []string) rule {
			uid, _ := strconv.ParseUint(args[1], 10, 64)
			it := c.firstRules[uid]
			delete(c.firstRules, uid)
			if verb == "SEQ.NEXT" && it.reply == "" {
				it.reply = "+" + args[1] + "\r\n"
			}
			return it
		}
		body(t, c)
	})
}

// start returns once the call waits, so that calls queue in the order of the test.
func (c *crowd) start(call func()) {
	c.callers.Go(call)
	synctest.Wait()
}

// next expects each call to return its own uid after exactly this time.
func (c *crowd) next(after time.Duration, uids ...uint64) {
	for _, uid := range uids {
		c.start(func() {
			start := time.Now()
			seq, err := c.client.Next(c.t.Context(), seqsvr.UID(uid))
			if took := time.Since(start); seq != int64(uid) || err != nil || took != after {
				c.t.Errorf("uid %d got %d and %v after %v, want its own number after %v", uid, seq, err, took, after)
			}
		})
	}
}

func (c *crowd) expectError(ctx context.Context, uid uint64, code string) {
	c.start(func() {
		if _, err := c.client.Next(ctx, seqsvr.UID(uid)); seqsvr.Code(err) != code {
			c.t.Errorf("uid %d got the error %v, want %s", uid, err, code)
		}
	})
}

func (c *crowd) poll(uids ...uint64) {
	for _, uid := range uids {
		c.start(func() {
			if _, err := c.client.Stable(c.t.Context(), seqsvr.UID(uid), 0); err != nil {
				c.t.Errorf("the poll of uid %d failed: %v", uid, err)
			}
		})
	}
}

func (c *crowd) expectSent(batches ...string) {
	c.t.Helper()
	c.callers.Wait()
	equal(c.t, c.batches, batches)
}

const tick = 10 * time.Millisecond

var oneConnection, slow = redis.Options{PoolSize: 1}, rule{delay: tick}

// streamedToken is a source of streaming credentials that never change.
type streamedToken struct{}

func (streamedToken) Subscribe(auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	return auth.NewBasicCredentials("", "token"), func() error { return nil }, nil
}

func TestCallsGatherForAMillisecondWhileTwoBatchesAreInFlight(t *testing.T) {
	// With MaxActiveConns, each batch has its own INFO.
	for _, options := range []redis.Options{
		{PoolSize: 4},
		{PoolSize: 4, MaxActiveConns: 4},
		{PoolSize: 4, StreamingCredentialsProvider: streamedToken{}},
	} {
		testCrowd(t, options, map[uint64]rule{1: slow, 2: slow, 3: slow, 6: slow}, func(t *testing.T, c *crowd) {
			c.next(tick, 1, 2)
			c.next(time.Millisecond+tick, 3, 4, 5)
			time.Sleep(2 * time.Millisecond)
			c.next(time.Millisecond+tick, 6, 7)
			c.expectSent("1", "2", "3 4 5", "6 7")
		})
	}
}

func TestABatchGivesEachCallerItsOwnReplyOrError(t *testing.T) {
	rules := map[uint64]rule{1: slow, 2: {reply: refused + "2\r\n"}, 4: {reply: loading}}
	testCrowd(t, oneConnection, rules, func(t *testing.T, c *crowd) {
		c.next(tick, 1)
		c.expectError(within(t, 2*tick), 2, "INVALID_ARGUMENT")
		c.next(tick, 3)
		c.next(tick+200*time.Millisecond, 4)
		c.expectSent("1", "2 3 4", "4")
	})
}

func TestASlowOwnerDelaysOnlyItsOwnCallWhichIsCollectedWithoutARepeat(t *testing.T) {
	rules := map[uint64]rule{1: slow, 2: slow, 4: {delay: 3 * batchWait}}
	testCrowd(t, redis.Options{PoolSize: 2}, rules, func(t *testing.T, c *crowd) {
		c.hasSlowOwners = true
		c.next(tick, 1, 2)
		c.next(tick+batchWait, 3)
		c.next(tick+3*batchWait, 4)
		time.Sleep(2 * batchWait)
		c.next(0, 5)
		c.expectSent("1", "2", "3 4", "?4", "5", "?4")
		equal(t, len(c.sent("SEQ.NEXT uid")), 5)
	})
}

func TestCallsForASlowOwnerLeaveTheConnectionsToOthers(t *testing.T) {
	rules := map[uint64]rule{}
	for uid := range uint64(100) {
		rules[uid+1] = rule{delay: 2 * time.Second}
	}
	testCrowd(t, redis.Options{PoolSize: 4}, rules, func(t *testing.T, c *crowd) {
		c.hasSlowOwners = true
		for uid := range rules {
			c.start(func() { c.client.Next(t.Context(), seqsvr.UID(uid)) })
			time.Sleep(tick)
		}
		time.Sleep(4 * batchWait)
		c.next(0, 101, 102, 103)
		c.callers.Wait()
	})
}

func TestTheCallsOfABrokenBatchAreResent(t *testing.T) {
	testCrowd(t, oneConnection, map[uint64]rule{1: slow, 4: {tick, hangingUp.reply}}, func(t *testing.T, c *crowd) {
		c.next(tick, 1)
		c.next(3*tick, 2, 3, 4)
		c.callers.Wait()
		equal(t, c.batches[:2], []string{"1", "2 3 4"})
		equal(t, slices.Sorted(strings.FieldsSeq(strings.Join(c.batches[2:], " "))), []string{"2", "3", "4"})
	})
}

func TestCallsThatFailTogetherShareThePauseBeforeTheirResend(t *testing.T) {
	const loading, pause = "-LOADING UNAVAILABLE: no owner\r\n", 200 * time.Millisecond
	rules := map[uint64]rule{1: {0, loading}, 2: {tick, loading}, 3: {3 * tick, loading}}
	testCrowd(t, redis.Options{}, rules, func(_ *testing.T, c *crowd) {
		c.next(pause, 1, 2)
		c.next(3*tick+pause, 3)
		c.callers.Wait()
	})
}

func TestACallerThatLeavesEndsOnlyItsOwnCall(t *testing.T) {
	options := redis.Options{PoolSize: 1, ContextTimeoutEnabled: true, ReadTimeout: time.Minute}
	testCrowd(t, options, map[uint64]rule{1: slow, 2: {delay: 10 * time.Second}}, func(t *testing.T, c *crowd) {
		c.next(tick, 1)
		c.expectError(within(t, 2*tick), 2, "TIMEOUT")
		c.expectError(within(t, tick/2), 3, "TIMEOUT")
		c.next(tick+10*time.Second, 4)
		c.expectSent("1", "2 4")
	})
}

func TestABatchAnswersNobodyUnlessItsInfoShowsTheCluster(t *testing.T) {
	for _, it := range []rule{clusterB, unready} {
		options := redis.Options{PoolSize: 1, MaxActiveConns: 1}
		testCrowd(t, options, map[uint64]rule{1: slow}, func(t *testing.T, c *crowd) {
			c.next(tick, 1)
			c.on("INFO", rule{time.Millisecond, it.reply})
			c.expectError(within(t, 2*tick), 2, "TIMEOUT")
			c.expectError(within(t, 2*tick), 3, "TIMEOUT")
			c.expectSent("1", "2 3")
		})
	}
}

func TestABatchIsLimitedInCallsAndBytes(t *testing.T) {
	for keyBytes, want := range map[int][]int{1: {1000, 10}, 512: append(slices.Repeat([]int{30}, 33), 20)} {
		testCrowd(t, oneConnection, map[uint64]rule{1: slow}, func(t *testing.T, c *crowd) {
			c.next(tick, 1)
			for range 1010 {
				c.start(func() { c.client.Next(t.Context(), seqsvr.Key(strings.Repeat("0", keyBytes))) })
			}
			c.callers.Wait()
			var counts []int
			for _, batch := range c.batches[1:] {
				counts = append(counts, len(strings.Fields(batch)))
			}
			equal(t, counts, want)
		})
	}
}

func TestAnOlderNodeOrAShortReplyFailsACallAtOnce(t *testing.T) {
	for reply, text := range map[string]string{
		"-REFUSED unknown command 'SEQ.BATCH'\r\n": "needs nodes of 0.13.0",
		array(): "unexpected reply",
	} {
		test(t, func(t *testing.T, g *gateway) {
			g.on("SEQ.BATCH", rule{reply: reply})
			_, err := g.client.Next(within(t, tick), inbox)
			equal(t, seqsvr.Code(err), "PROTOCOL")
			equal(t, strings.Contains(err.Error(), text), true)
		})
	}
}

func TestOneItemOfAReplyCanHaveTheNumbersOfSeveralCalls(t *testing.T) {
	testCrowd(t, oneConnection, map[uint64]rule{1: slow}, func(t *testing.T, c *crowd) {
		c.next(tick, 1)
		c.gateway.lock.Lock()
		c.script = nil
		c.gateway.lock.Unlock()
		c.on("SEQ.BATCH", rule{reply: "*3\r\n+=2 3\r\n+4\r\n+=5\r\n"})
		c.next(tick, 2, 3, 4, 5)
		c.expectSent("1", "2 3 4 5")
	})
}

func TestAnOlderNodeCausesAWarningOnlyIfANumberWasReserved(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	older := rule{reply: "-REFUSED unknown command 'SEQ.BATCH'\r\n"}
	test(t, func(t *testing.T, g *gateway) {
		g.on("SEQ.BATCH", older)
		_, err := g.client.Write(t.Context(), inbox, func(int64) error { return nil })
		equal(t, seqsvr.Code(err), "PROTOCOL")
		equal(t, log.String(), "")
	})
	test(t, func(t *testing.T, g *gateway) {
		_, _ = g.client.Write(t.Context(), inbox, func(int64) error {
			g.on("SEQ.BATCH", older)
			return nil
		})
		equal(t, strings.Contains(log.String(), "SEQ.SETTLE failed"), true)
	})
}

func TestReadersLeaveAConnectionToWritersWhoPassTheirQueue(t *testing.T) {
	rules := map[uint64]rule{1: slow, 2: {delay: 2 * tick}, 3: {delay: 2 * tick}}
	testCrowd(t, redis.Options{PoolSize: 4}, rules, func(t *testing.T, c *crowd) {
		c.poll(1, 2, 3)
		time.Sleep(2 * time.Millisecond)
		c.poll(4, 5)
		time.Sleep(2 * time.Millisecond)
		c.next(0, 6, 7)
		c.expectSent("1", "2", "3", "6", "7", "4 5")
	})
}

func TestARushOfPollsHasFewBatchesInFlightWhichAWriteNeedNotAwait(t *testing.T) {
	rules := map[uint64]rule{}
	for uid := range uint64(5_000) {
		rules[uid+1] = rule{delay: tick}
	}
	testCrowd(t, redis.Options{PoolSize: 20}, rules, func(t *testing.T, c *crowd) {
		c.poll(slices.Sorted(maps.Keys(rules))...)
		time.Sleep(2 * time.Millisecond)
		c.next(0, 9_000)
		c.callers.Wait()
		// Two lone polls and three large batches went before the write.
		equal(t, slices.Index(c.batches, "9000"), 5)
	})
}

func TestReadersAndWritersTakeTurnsOnOneConnectionInSeparateBatches(t *testing.T) {
	testCrowd(t, oneConnection, map[uint64]rule{1: slow, 2: slow, 3: slow}, func(t *testing.T, c *crowd) {
		c.next(tick, 1)
		c.poll(2)
		c.next(3*tick, 3)
		c.poll(4)
		c.next(3*tick, 5)
		time.Sleep(tick + tick/2)
		c.poll(6)
		c.expectSent("1", "2 4", "3 5", "6")
	})
}

// faultyOwner keeps reservations as a node does, and gives the first command for each uid a random fate.
type faultyOwner struct {
	fates map[string]rule
	// isOpen has an entry for each id that was reserved or cancelled.
	isOpen map[string]bool
}

func (o *faultyOwner) answer(verb string, args []string) rule {
	id, uid, reply := "", args[len(args)-1], "+OK\r\n"
	switch verb {
	case "SEQ.NEXT":
		reply = "+" + uid + "\r\n"
	case "SEQ.STABLE":
		uid = args[1]
		reply = "*1\r\n" + array(uid, uid)
	case "SEQ.RESERVE":
		id, reply = args[1], array(args[1]+".10000:"+uid, uid)
	case "SEQ.SETTLE":
		id, _, _ = strings.Cut(args[0], ".")
		o.isOpen[id] = false
		return rule{reply: array()}
	case "SEQ.CANCEL":
		if id, _, _ = strings.Cut(args[0], "."); id == "ID" {
			id = args[1]
		}
		o.isOpen[id] = false
		return rule{reply: reply}
	}
	fate := o.fates[uid]
	delete(o.fates, uid)
	if _, isKnown := o.isOpen[id]; id != "" && !isKnown {
		o.isOpen[id] = true
	}
	if fate.reply == "" {
		fate.reply = reply
	}
	return fate
}

func TestUnderRandomFaultsEveryCallerGetsItsOwnReplyAndNoReservationStaysOpen(t *testing.T) {
	for seed := range uint64(20) {
		testWith(t, redis.Options{PoolSize: 4}, func(t *testing.T, g *gateway) {
			random, hook := rand.New(rand.NewPCG(seed, 0)), &sends{}
			owner := &faultyOwner{fates: map[string]rule{}, isOpen: map[string]bool{}}
			g.script, g.hasSlowOwners = owner.answer, true
			g.rdb.AddHook(hook)
			calls := []func(context.Context, seqsvr.Counter) (int64, error){
				g.client.Next,
				func(ctx context.Context, counter seqsvr.Counter) (int64, error) {
					return g.client.Stable(ctx, counter, 0)
				},
				func(ctx context.Context, counter seqsvr.Counter) (int64, error) {
					return g.client.Write(ctx, counter, func(int64) error { return nil })
				},
			}
			milliseconds := func(below int) time.Duration { return time.Duration(1+random.IntN(below)) * time.Millisecond }
			var callers sync.WaitGroup
			for uid := range uint64(400) {
				counter, fate, patience := seqsvr.UID(uid+1), rule{delay: milliseconds(2)}, time.Minute
				switch random.IntN(40) {
				case 0:
					fate.reply = hangingUp.reply
				case 1, 2:
					fate.reply = loading
				case 3, 4:
					fate.reply = refused + counter.Name() + "\r\n"
				case 13, 14:
					fate.delay = batchWait + milliseconds(200)
				case 5, 6, 7, 8, 9, 10, 11, 12:
					patience = milliseconds(100)
				}
				g.lock.Lock()
				owner.fates[counter.Name()] = fate
				g.lock.Unlock()
				call, startAfter := calls[random.IntN(len(calls))], milliseconds(100)
				callers.Go(func() {
					time.Sleep(startAfter)
					ctx := within(t, patience)
					seq, err := call(ctx, counter)
					isOwnRefusal := err != nil && "-"+err.Error() == refused+counter.Name()
					hasLeft := err != nil && patience < time.Minute && ctx.Err() != nil
					if (err != nil || fmt.Sprint(seq) != counter.Name()) && !isOwnRefusal && !hasLeft {
						t.Errorf("seed %d: uid %s got %d and %v", seed, counter.Name(), seq, err)
					}
				})
			}
			callers.Wait()
			time.Sleep(time.Minute)
			g.lock.Lock()
			defer g.lock.Unlock()
			for id, isOpen := range owner.isOpen {
				if isOpen {
					t.Errorf("seed %d: the reservation %s is still open", seed, id)
				}
			}
			equal(t, slices.ContainsFunc(hook.batches, func(it string) bool { return strings.Count(it, " ") > 4 }), true)
		})
	}
}
