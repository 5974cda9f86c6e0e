package seqsvr_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

// Released programs may store the constructors in variables of these types.
var (
	_ func(*redis.Client) *seqsvr.Client                      = seqsvr.New
	_ func(*redis.Options, ...string) (*seqsvr.Client, error) = seqsvr.NewFailover
)

const (
	idA        = "0123456789abcdef0123456789abcdef"
	notSeqsvr  = "is not a seqsvr node"
	again      = "was bootstrapped again"
	disputed   = "different clusters"
	expectsIdA = "belongs to cluster b, but this client expects " + idA
)

var (
	clusterA, refounded     = identified(idA, "1", "", ""), identified(idA, "2", "", "")
	clusterB, linkedSet     = identified("b", "3", "", ""), identified("s", "4", "", idA+"/1/")
	restored, secondRestore = identified("r", "1", idA, ""), identified("q", "1", idA, "")
	realRedis, lockedRedis  = rule{reply: "$0\r\n\r\n"}, rule{reply: "-NOAUTH Authentication required.\r\n"}
)

func identified(id, founding, former, linked string) rule {
	return info("seqsvr_ready:1", "seqsvr_cluster:"+id, "seqsvr_founding:"+founding,
		"seqsvr_former_clusters:"+former, "seqsvr_linked_sets:"+linked)
}

// testBothConstructors runs body with New and with NewFailover, on one node that first reports the given INFO.
func testBothConstructors(t *testing.T, name, id string, first rule, body func(*testing.T, *gateway)) {
	for _, constructor := range []string{"New", "NewFailover"} {
		t.Run(constructor+" "+name, func(t *testing.T) {
			test(t, func(t *testing.T, g *gateway) {
				g.on("INFO", first)
				var err error
				if config := (seqsvr.Config{Cluster: id}); constructor == "New" {
					g.client, err = config.New(g.rdb)
				} else {
					g.client, err = config.NewFailover(&redis.Options{Dialer: g.dial}, "127.0.0.1:1")
				}
				is(t, err, nil)
				body(t, g)
			})
		})
	}
}

func (g *gateway) restartAs(it rule) {
	g.on("INFO", it)
	g.hangUp()
}

// expectNext expects a number if refusal is empty, and otherwise that refusal. It may take two health checks and 2 s.
func expectNext(t *testing.T, client *seqsvr.Client, refusal string) {
	t.Helper()
	seq, err := client.Next(within(t, 3500*time.Millisecond), inbox)
	if refusal == "" {
		is(t, err, nil)
	} else if seq != 0 || seqsvr.Code(err) != "UNAVAILABLE" || !strings.Contains(err.Error(), refusal) {
		t.Fatalf("got %d and %v, want a refusal with %q", seq, err, refusal)
	}
}

func TestCallsAndReadersAcceptOnlyTheirOwnHistory(t *testing.T) {
	for name, row := range map[string]struct {
		cluster string
		infos   []rule
		refusal string
	}{
		"another cluster":            {"", []rule{clusterA, clusterB}, expectsIdA},
		"another founding":           {"", []rule{clusterA, refounded}, again},
		"Redis":                      {"", []rule{clusterA, realRedis}, notSeqsvr},
		"restore":                    {idA, []rule{clusterA, restored}, ""},
		"restore without a founding": {"", []rule{clusterA, identified("r", strings.Repeat("0", 32), idA, "")}, ""},
		"restore of other founding":  {"", []rule{refounded, restored}, "belongs to cluster r"},
		"predecessor":                {"", []rule{clusterA, restored, clusterA}, "expects r"},
		"second restore":             {"", []rule{restored, secondRestore}, "expects r"},
		"linked set":                 {idA, []rule{clusterA, linkedSet, clusterA}, ""},
		"linked set founded again":   {"", []rule{linkedSet, refounded}, again},
		"outdated link":              {"", []rule{restored, linkedSet, clusterA}, "expects r"},
		"no founding id":             {"", []rule{clusterA, info("seqsvr_ready:1", "seqsvr_cluster:"+idA)}, notSeqsvr},
		"no identity":                {"", []rule{clusterA, nameless}, notSeqsvr},
	} {
		testBothConstructors(t, name, row.cluster, row.infos[0], func(t *testing.T, g *gateway) {
			events, want := follow(t, g, inbox), []any{}
			for at, it := range row.infos[1:] {
				expectNext(t, g.client, "")
				time.Sleep(time.Second)
				g.restartAs(it)
				want = append(want, at+1)
			}
			expectNext(t, g.client, row.refusal)
			if time.Sleep(time.Second); row.refusal != "" {
				want[len(want)-1] = "UNAVAILABLE"
			}
			equal(t, events(), fmt.Sprint(want))
		})
	}
}

func TestAWrongServerGetsNoCommandAndOneWarningUntilTheRightOneIsBack(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	for it, refusal := range map[rule]string{realRedis: notSeqsvr, lockedRedis: notSeqsvr, clusterB: expectsIdA} {
		testBothConstructors(t, refusal, idA, frozen, func(t *testing.T, g *gateway) {
			var log strings.Builder
			slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
			g.restartAs(it)
			events := follow(t, g, inbox)
			expectNext(t, g.client, refusal)
			start := time.Now()
			equal(t, seqsvr.Code(errorOf(g.client.Write(t.Context(), inbox, nil))), "UNAVAILABLE")
			equal(t, time.Since(start), 2*time.Second)
			time.Sleep(time.Minute)
			for _, verb := range []string{"SEQ.NEXT", "SEQ.RESERVE", "SEQ.CANCEL", "SUBSCRIBE", "PING"} {
				equal(t, g.sent(verb), nil)
			}
			equal(t, strings.Count(log.String(), refusal), 1)
			g.restartAs(clusterA)
			later := follow(t, g, inbox)
			expectNext(t, g.client, "")
			time.Sleep(time.Second)
			equal(t, events()+later(), "[UNAVAILABLE][2]")
			equal(t, g.rdb.Options().OnConnect == nil, true)
		})
	}
}

func TestAServerWithoutInfoIsRefused(t *testing.T) {
	for _, row := range []struct{ reply, cluster, refusal string }{
		{"section (seqsvr) is not supported", "", notSeqsvr},
		{"ERR unknown command", "", notSeqsvr},
		{"section (seqsvr) is not supported", idA, notSeqsvr},
		{"ERR unknown command 'INFO', with args beginning with: 'seqsvr'", "", notSeqsvr},
	} {
		refusing := rule{reply: "-" + row.reply + "\r\n"}
		testBothConstructors(t, row.reply, row.cluster, refusing, func(t *testing.T, g *gateway) {
			expectNext(t, g.client, row.refusal)
		})
	}
}

func TestCallsWaitForANodeThatIsLearningItsCluster(t *testing.T) {
	testBothConstructors(t, "", "", unready, func(t *testing.T, g *gateway) {
		start := time.Now()
		time.AfterFunc(10*time.Second, func() { g.on("INFO", clusterA) })
		equal(t, nodeOf(t, g.client, 11*time.Second), 100)
		equal(t, time.Since(start) >= 10*time.Second, true)
		equal(t, len(g.sent("SEQ.NEXT")), 1)
	})
}

func TestARefusedSettleIsDecidedByTheDeadline(t *testing.T) {
	for took, want := range map[time.Duration]error{0: nil, writeTimeout: seqsvr.ErrLate} {
		testBothConstructors(t, took.String(), "", clusterA, func(t *testing.T, g *gateway) {
			reservation, err := g.client.Reserve(t.Context(), inbox)
			is(t, err, nil)
			time.Sleep(took)
			g.on("SEQ.SETTLE", rule{reply: array()})
			g.restartAs(clusterB)
			is(t, reservation.Settle(t.Context()), want)
		})
	}
}

func TestNewDiscardsTheReplyOnAConnectionThatTheApplicationOpened(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		g.on("INFO", clusterA)
		expectNext(t, g.client, "")
		time.Sleep(time.Second) // The connection returns to the pool.
		g.on("INFO", clusterB)
		expectNext(t, g.client, expectsIdA)
		equal(t, len(g.sent("SEQ.NEXT")), 2)
	})
}

// balance dials the nodes in the given order, and then keeps to the last one.
func (c cluster) balance(order ...int) *redis.Options {
	var count atomic.Int64
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return c.nodes[order[min(int(count.Add(1)), len(order))-1]].dial(ctx, network, address)
	}
	return &redis.Options{Addr: "127.0.0.1:1", Dialer: dial}
}

func TestNewLeavesTheWrongBackendOfALoadBalancer(t *testing.T) {
	testCluster(t, []rule{clusterB, realRedis, clusterA}, func(t *testing.T, c cluster, _ *seqsvr.Client) {
		rdb := redis.NewClient(c.balance(0, 1, 2))
		defer rdb.Close()
		client, _ := seqsvr.Config{Cluster: idA}.New(rdb)
		equal(t, nodeOf(t, client, time.Second), 2)
	})
}

func TestFailoverChecksAConnectionOnceAndLeavesItAfterARestore(t *testing.T) {
	testCluster(t, []rule{clusterA, clusterA}, func(t *testing.T, c cluster, unused *seqsvr.Client) {
		unused.Close()
		client, _ := seqsvr.NewFailover(c.balance(1, 0, 0, 1), "127.0.0.1:1")
		defer client.Close()
		before := len(c.nodes[0].sent("INFO"))
		equal(t, nodeOf(t, client, time.Second)+nodeOf(t, client, time.Second), 0)
		events := follow(t, &gateway{client: client}, inbox)
		equal(t, len(c.nodes[0].sent("INFO")), before+2)
		c.report(clusterA, restored)
		time.Sleep(time.Second)
		equal(t, events(), "[1]")
		equal(t, nodeOf(t, client, time.Second), 1)
	})
}

func TestTheListedNodesVoteInAnyOrder(t *testing.T) {
	for name, row := range map[string]struct {
		cluster       string
		before, infos []rule
		used          rule
		refusal       string
	}{
		"tie":                 {infos: []rule{clusterA, clusterB}, refusal: disputed},
		"tie of foundings":    {cluster: idA, infos: []rule{clusterA, refounded}, refusal: disputed},
		"tie of restores":     {infos: []rule{clusterA, restored, secondRestore}, refusal: disputed},
		"half of the list":    {infos: []rule{clusterA, clusterA, clusterB, unready}, refusal: disputed},
		"majority":            {infos: []rule{refounded, clusterA, clusterA}, used: clusterA},
		"Cluster":             {cluster: idA, infos: []rule{clusterB, clusterB, clusterA}, used: clusterA},
		"Redis":               {infos: []rule{realRedis, lockedRedis, clusterA}, used: clusterA},
		"successor":           {infos: []rule{clusterA, clusterA, restored}, used: restored},
		"pinned in a tie":     {before: []rule{clusterA}, infos: []rule{clusterA, clusterB}, used: clusterA},
		"outvoted":            {before: []rule{clusterA}, infos: []rule{clusterA, clusterB, clusterB}, refusal: disputed},
		"replaced everywhere": {before: []rule{clusterA}, infos: []rule{refounded, refounded}, refusal: again},
	} {
		for shift := range row.infos {
			infos := slices.Concat(row.infos[shift:], row.infos[:shift])
			t.Run(name, func(t *testing.T) {
				testCluster(t, infos, func(t *testing.T, c cluster, _ *seqsvr.Client) {
					c.config.Cluster = row.cluster
					c.report(slices.Repeat(row.before, len(infos))...)
					client := c.connect()
					if row.before != nil {
						expectNext(t, client, "")
						c.report(infos...)
						time.Sleep(time.Second)
					}
					if expectNext(t, client, row.refusal); row.refusal == "" {
						equal(t, infos[nodeOf(t, client, time.Second)], row.used)
					}
					client.Close()
					equal(t, seqsvr.Code(errorOf(client.Next(t.Context(), inbox))), "CLOSED")
				})
			})
		}
	}
}

func TestFailoverWaitsForItsOwnNodeAndThenNamesTheRefusedOne(t *testing.T) {
	testCluster(t, []rule{clusterA, clusterA}, func(t *testing.T, c cluster, client *seqsvr.Client) {
		expectNext(t, client, "")
		c.report(unready, clusterB)
		time.Sleep(time.Second)
		events, start := follow(t, &gateway{client: client}, inbox), time.Now()
		_, err := client.Next(t.Context(), inbox)
		equal(t, time.Since(start), 30*time.Second)
		equal(t, strings.Contains(err.Error(), expectsIdA), true)
		equal(t, seqsvr.Code(err)+events(), "UNAVAILABLE[]")
	})
}

func TestClusterMustBe32HexDigitsInAnySpelling(t *testing.T) {
	for _, id := range []string{"-", "prod", idA[1:], idA + "0", strings.Replace(idA, "a", "g", 1)} {
		equal(t, seqsvr.Code(errorOf(seqsvr.Config{Cluster: id}.New(nil))), "INVALID_ARGUMENT")
		equal(t, seqsvr.Code(errorOf(seqsvr.Config{Cluster: id}.NewFailover(nil, "127.0.0.1:1"))), "INVALID_ARGUMENT")
	}
	testBothConstructors(t, "", "01234567-89AB-CDEF-0123-456789ABCDEF", clusterA, func(t *testing.T, g *gateway) {
		expectNext(t, g.client, "")
	})
}
