package seqsvr

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"
)

// BenchmarkCheck measures what the identity check adds to Next. The baseline is the same client without the check.
// It starts a node, so seqsvr must be in the PATH.
func BenchmarkCheck(b *testing.B) {
	const callersMax = 64
	address := startNode(b)
	rdb := redis.NewClient(&redis.Options{Addr: address, PoolSize: callersMax})
	defer rdb.Close()
	failover, err := NewFailover(&redis.Options{PoolSize: callersMax}, address)
	if err != nil {
		b.Fatal(err)
	}
	defer failover.Close()
	clients := map[string]*Client{"unchecked": New(rdb), "New": New(rdb), "NewFailover": failover}
	clients["unchecked"].nodes.checksEachCommand = false
	for _, client := range clients {
		callNext(b, client, callersMax, 20_000) // This fills the pools and warms up the node.
	}
	for _, callers := range []int{1, callersMax} {
		for _, name := range []string{"unchecked", "New", "NewFailover"} {
			b.Run(fmt.Sprintf("callers=%d/client=%s", callers, name), func(b *testing.B) {
				b.ReportAllocs()
				callNext(b, clients[name], callers, b.N)
				b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
			})
		}
	}
}

func callNext(b *testing.B, client *Client, callerCount, callCount int) {
	var callers sync.WaitGroup
	var begun atomic.Int64
	for at := range callerCount {
		callers.Go(func() {
			for key := Key(fmt.Sprint("benchmark/", at)); begun.Add(1) <= int64(callCount); {
				if _, err := client.Next(b.Context(), key); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	callers.Wait()
}

func startNode(b *testing.B) string {
	node := exec.CommandContext(b.Context(), "seqsvr", "serve", "--port", "0", "--data", b.TempDir())
	out, err := node.StdoutPipe()
	if err = errors.Join(err, node.Start()); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { node.Wait() })
	var addresses struct{ Redis string }
	if err := json.NewDecoder(out).Decode(&addresses); err != nil {
		b.Fatal(err)
	}
	return addresses.Redis
}
