package seqsvr_test

import (
	"sync"
	"testing"
	"time"
)

// go-redis would change its options after each refusal, which the race detector reports.
func TestConcurrentFirstCallsAskForNoMaintenanceNotifications(t *testing.T) {
	testBothConstructors(t, "", "", clusterA, func(t *testing.T, g *gateway) {
		g.on("CLIENT", rule{delay: time.Millisecond})
		var calls sync.WaitGroup
		for range 20 {
			calls.Go(func() {
				if _, err := g.client.Next(t.Context(), inbox); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		equal(t, len(g.sent("CLIENT maint_notifications")), 0)
	})
}
