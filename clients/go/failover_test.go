package seqsvr_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

var (
	primary  = info("seqsvr_ready:1", "seqsvr_primary:1", "seqsvr_cluster:ours", "seqsvr_founding:1")
	standby  = info("seqsvr_ready:1", "seqsvr_primary:0", "seqsvr_cluster:ours", "seqsvr_founding:1")
	unready  = info("seqsvr_ready:0", "seqsvr_primary:0")
	foreign  = info("seqsvr_ready:1", "seqsvr_primary:1", "seqsvr_cluster:theirs", "seqsvr_founding:2")
	nameless = info("seqsvr_ready:1", "seqsvr_primary:1")
)

func info(lines ...string) rule {
	return rule{reply: strings.TrimPrefix(array("server_name:seqsvr\r\n"+strings.Join(lines, "\r\n")), "*1\r\n")}
}

// cluster has scripted nodes. Each has its index as its next and its stable number.
type cluster struct {
	t      *testing.T
	nodes  []*gateway
	config seqsvr.Config
}

func testCluster(t *testing.T, infos []rule, body func(*testing.T, cluster, *seqsvr.Client)) {
	inBubble(t, func(t *testing.T) {
		c := cluster{t: t}
		for at, it := range infos {
			rules := map[string]rule{"INFO": it, "SEQ.NEXT": {reply: fmt.Sprintf("+%d\r\n", at)}}
			c.nodes = append(c.nodes, &gateway{rules: rules, stable: at})
		}
		// synctest fails a test that leaves a goroutine or an open connection after Close.
		t.Cleanup(func() { time.Sleep(20 * frozen.delay) })
		body(t, c, c.connect())
	})
}

func (c cluster) connect() *seqsvr.Client {
	list, byAddress := "", map[string]*gateway{}
	for at, g := range c.nodes {
		address := fmt.Sprintf("[::1]:%d", at+1)
		list, byAddress[address] = list+address+" , ", g
	}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return byAddress[address].dial(ctx, network, address)
	}
	client, err := c.config.NewFailover(&redis.Options{Dialer: dial, ReadTimeout: -1}, list, "[::1]:1")
	is(c.t, err, nil)
	c.t.Cleanup(client.Close)
	return client
}

func (c cluster) report(infos ...rule) {
	for at, it := range infos {
		c.nodes[at].on("INFO", it)
	}
}

func nodeOf(t *testing.T, client *seqsvr.Client, limit time.Duration) int64 {
	t.Helper()
	seq, err := client.Next(within(t, limit), inbox)
	is(t, err, nil)
	return seq
}

func TestNewFailoverRejectsInvalidAddressesWithoutShowingAToken(t *testing.T) {
	lists := []string{"", " , ", "a", "a..b:1", "a:0", "a:65536", "::1:7", "a:1 b:1", "a:1,:2", "redis://:secret@a:1"}
	for _, list := range lists {
		_, err := seqsvr.NewFailover(nil, list)
		equal(t, seqsvr.Code(err), "INVALID_ARGUMENT")
		equal(t, strings.Contains(err.Error(), "secret"), false)
	}
}

func TestFailoverSendsTheFirstCallToTheBestNode(t *testing.T) {
	for _, infos := range [][]rule{
		{standby, primary, standby}, {frozen, standby, unready}, {unready, standby, wrongToken},
		{nameless, standby}, {foreign, standby, info("seqsvr_ready:0", "seqsvr_cluster:ours", "seqsvr_founding:1")},
	} {
		testCluster(t, infos, func(t *testing.T, _ cluster, client *seqsvr.Client) {
			equal(t, nodeOf(t, client, time.Second), 1)
		})
	}
}

func TestFailoverFollowsAPlannedMoveWithoutResendingARunningCall(t *testing.T) {
	testCluster(t, []rule{primary, standby}, func(t *testing.T, c cluster, client *seqsvr.Client) {
		events := follow(t, &gateway{client: client}, inbox)
		c.nodes[0].on("SEQ.NEXT", rule{delay: 2 * time.Second, reply: "+0\r\n"})
		c.report(standby, primary)
		equal(t, nodeOf(t, client, time.Minute), 0)
		equal(t, nodeOf(t, client, time.Second), 1)
		// The standby still delivers, so the follower moves after 10 to 20 s.
		equal(t, events(), "[]")
		time.Sleep(20 * time.Second)
		equal(t, events(), "[1]")
	})
}

func TestFailoverAwaitsTheReplyOfANodeThatStopsGracefully(t *testing.T) {
	draining := info("seqsvr_ready:0", "seqsvr_draining:1", "seqsvr_cluster:ours", "seqsvr_founding:1")
	for _, row := range []struct {
		first, then rule
		replyAfter  time.Duration
		answeredBy  int64
	}{
		{draining, draining, 10 * time.Second, 0},
		{draining, hangingUp, 5 * time.Second, 0},
		{hangingUp, hangingUp, 5 * time.Second, 0},
		{hangingUp, hangingUp, 7 * time.Second, 1},
		{draining, frozen, 5 * time.Second, 1},
	} {
		testCluster(t, []rule{primary, standby}, func(t *testing.T, c cluster, client *seqsvr.Client) {
			equal(t, nodeOf(t, client, time.Second), 0)
			c.nodes[0].on("SEQ.NEXT", rule{delay: row.replyAfter, reply: "+0\r\n"})
			c.report(row.first)
			time.AfterFunc(time.Second, func() { c.report(row.then) })
			equal(t, nodeOf(t, client, time.Minute), row.answeredBy)
			equal(t, nodeOf(t, client, time.Second), 1)
		})
	}
}

func TestFailoverMovesCallsAndFollowersOffAFrozenOrCutOffNodeWithin3Seconds(t *testing.T) {
	for _, fault := range []rule{frozen, unready} {
		for _, verbs := range [][]string{{"HELLO"}, {"SEQ.NEXT", "SUBSCRIBE"}} {
			testCluster(t, []rule{primary, standby}, func(t *testing.T, c cluster, client *seqsvr.Client) {
				synctest.Wait()
				c.report(fault)
				for _, verb := range verbs {
					c.nodes[0].on(verb, frozen)
				}
				events := follow(t, &gateway{client: client}, inbox)
				equal(t, nodeOf(t, client, 3*time.Second), 1)
				equal(t, events(), "[1]")
			})
		}
	}
}

func TestFailoverDoesNotCancelAResentReserveWhenTheOldNodeAnswersLate(t *testing.T) {
	testCluster(t, []rule{primary, standby}, func(t *testing.T, c cluster, client *seqsvr.Client) {
		equal(t, nodeOf(t, client, time.Second), 0)
		c.report(frozen)
		c.nodes[0].on("SEQ.RESERVE", rule{delay: 4 * time.Second})
		is(t, errorOf(client.Reserve(t.Context(), inbox)), nil)
		time.Sleep(5 * time.Second)
		equal(t, c.nodes[1].sent("SEQ.RESERVE"), c.nodes[0].sent("SEQ.RESERVE"))
		equal(t, len(c.nodes[1].sent("SEQ.CANCEL")), 0)
	})
}

func TestFailoverKeepsUsingASlowPrimary(t *testing.T) {
	testCluster(t, []rule{primary, standby}, func(t *testing.T, c cluster, client *seqsvr.Client) {
		equal(t, nodeOf(t, client, time.Second), 0)
		c.report(rule{delay: 3 * time.Second, reply: primary.reply})
		time.Sleep(7 * time.Second)
		for range 20 {
			equal(t, nodeOf(t, client, time.Second), 0)
			time.Sleep(time.Second)
		}
	})
}

func TestFailoverSpreadsClientsOverSeveralPrimariesAndKeepsThemThere(t *testing.T) {
	testCluster(t, []rule{primary, primary}, func(t *testing.T, c cluster, _ *seqsvr.Client) {
		used := map[int64]bool{}
		for range 40 {
			client := c.connect()
			first := nodeOf(t, client, time.Second)
			time.Sleep(2 * time.Second)
			equal(t, nodeOf(t, client, time.Second), first)
			used[first] = true
			client.Close()
		}
		equal(t, len(used), 2)
	})
}

func TestFailoverWaitsForItsOwnClusterWhileOnlyAForeignNodeIsUp(t *testing.T) {
	testCluster(t, []rule{primary, standby}, func(t *testing.T, c cluster, client *seqsvr.Client) {
		equal(t, nodeOf(t, client, time.Second), 0)
		c.report(frozen, foreign)
		c.nodes[0].on("SEQ.NEXT", rule{delay: 20 * time.Second, reply: "+0\r\n"})
		equal(t, nodeOf(t, client, time.Minute), 0)
	})
}

func TestFailoverTimesOutWhileAllNodesAreDownAndThenRecovers(t *testing.T) {
	testCluster(t, []rule{frozen, frozen}, func(t *testing.T, c cluster, client *seqsvr.Client) {
		equal(t, seqsvr.Code(errorOf(client.Next(within(t, time.Second), inbox))), "TIMEOUT")
		c.nodes[0].on("SEQ.NEXT", frozen)
		c.report(frozen, standby)
		equal(t, nodeOf(t, client, 7*time.Second), 1)
	})
}

func TestFailoverReportsAWrongTokenAndAClosedClientWithoutRetrying(t *testing.T) {
	testCluster(t, []rule{frozen, wrongToken}, func(t *testing.T, c cluster, client *seqsvr.Client) {
		c.nodes[1].on("SEQ.NEXT", wrongToken)
		equal(t, seqsvr.Code(errorOf(client.Next(within(t, time.Second), inbox))), "UNAUTHENTICATED")
		closed := c.connect()
		closed.Close()
		equal(t, seqsvr.Code(errorOf(closed.Next(within(t, time.Second), inbox))), "CLOSED")
	})
}

func TestHealthChecksCloseTheirSocketsAfterAFailedHandshake(t *testing.T) {
	testCluster(t, []rule{primary, standby}, func(t *testing.T, c cluster, _ *seqsvr.Client) {
		synctest.Wait()
		c.nodes[0].on("HELLO", frozen)
		c.nodes[0].hangUp()
		time.Sleep(time.Minute) // testCluster fails if a socket stays open.
	})
}
