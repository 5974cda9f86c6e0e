package seqsvr_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"seqsvr"
)

func TestWritersRecoverFromADatabaseStall(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		// The database serves its queue in order, at twice the rate of the writes.
		database := make(chan struct{}, 1)
		occupy := func(duration time.Duration) error {
			database <- struct{}{}
			time.Sleep(duration)
			<-database
			return nil
		}
		save := func(int64) error { return occupy(100 * time.Millisecond) }
		go occupy(3 * writeTimeout)
		var writers sync.WaitGroup
		defer writers.Wait()
		for range 600 {
			time.Sleep(200 * time.Millisecond)
			writers.Go(func() {
				_, err := g.client.WriteRepeatable(t.Context(), inbox, save)
				if err != nil && !errors.Is(err, seqsvr.ErrSlowDatabase) {
					t.Error(err)
				}
			})
		}
		start := time.Now()
		is(t, errorOf(g.client.Write(t.Context(), inbox, save)), nil)
		equal(t, time.Since(start).Truncate(time.Second), 0)
	})
}

func TestLimiterStaysOffAfterAFewLateWrites(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		is(t, errorOf(g.client.WriteRepeatable(t.Context(), inbox, taking(writeTimeout))), seqsvr.ErrLate)
		startWrites(t, g, 100, taking(time.Second))
		equal(t, len(g.sent("SEQ.RESERVE")), 105)
	})
}

func TestALimitedWriteIsRefusedBeforeItReserves(t *testing.T) {
	testLimited(t, func(t *testing.T, g *gateway) {
		startWrites(t, g, 4, taking(time.Minute))
		start, before := time.Now(), g.sent("SEQ.RESERVE")
		is(t, errorOf(g.client.Write(within(t, time.Second), inbox, nil)), context.DeadlineExceeded)
		is(t, errorOf(g.client.Write(t.Context(), inbox, nil)), seqsvr.ErrSlowDatabase)
		equal(t, time.Since(start), 6*time.Second)
		equal(t, g.sent("SEQ.RESERVE"), before)
	})
}

func TestLimiterReclaimsThePermitsOfHungSaveFunctions(t *testing.T) {
	testLimited(t, func(t *testing.T, g *gateway) {
		startWrites(t, g, 4, taking(time.Minute))
		time.Sleep(writeTimeout - time.Second)
		is(t, errorOf(g.client.Write(t.Context(), inbox, taking(0))), nil)
	})
}

func TestWriteInsideASaveFunctionDoesNotWaitForTheLimiter(t *testing.T) {
	testLimited(t, func(t *testing.T, g *gateway) {
		startWrites(t, g, 3, taking(time.Minute))
		outer := func(int64) error { return errorOf(g.client.Write(t.Context(), other, taking(0))) }
		is(t, errorOf(g.client.Write(t.Context(), inbox, outer)), nil)
	})
}

func TestAPanicInSaveReturnsItsPermit(t *testing.T) {
	testLimited(t, func(t *testing.T, g *gateway) {
		for range 5 {
			func() {
				defer func() { equal(t, recover(), "bug") }()
				g.client.Write(t.Context(), inbox, func(int64) error { panic("bug") })
			}()
		}
	})
}

// testLimited begins with a client that admits four writes at once.
func testLimited(t *testing.T, body func(*testing.T, *gateway)) {
	test(t, func(t *testing.T, g *gateway) {
		startWrites(t, g, 8, func(int64) error { time.Sleep(writeTimeout); return errors.New("timeout") })
		time.Sleep(writeTimeout)
		synctest.Wait()
		body(t, g)
	})
}

func startWrites(t *testing.T, g *gateway, count int, save func(int64) error) {
	for range count {
		go g.client.Write(t.Context(), inbox, save)
	}
	synctest.Wait()
}
