// The driver of burst.ts.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

const pauseAfterError = 200 * time.Millisecond

func main() {
	client, take := connect(context.Background())
	must(take("first"))
	var succeeded, failed atomic.Int64
	for at := range must(strconv.Atoi(os.Getenv("CALLERS"))) {
		go func() {
			for key := fmt.Sprint("burst/", at); ; {
				if _, err := take(key); err == nil {
					succeeded.Add(1)
				} else {
					failed.Add(1)
					time.Sleep(pauseAfterError)
				}
			}
		}()
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if lines.Text() == "" {
			fmt.Println(succeeded.Load(), failed.Load())
		} else {
			fmt.Println(runCrowd(client, lines.Text()))
		}
	}
}

func runCrowd(client *seqsvr.Client, line string) int64 {
	var verb, prefix string
	var callerCount, callCount, timeoutMs int
	must(fmt.Sscan(line, &verb, &prefix, &callerCount, &callCount, &timeoutMs))
	timeout := time.Duration(timeoutMs) * time.Millisecond
	call := func(counter seqsvr.Counter) (int64, error) {
		ctx, stop := context.WithTimeout(context.Background(), timeout)
		defer stop()
		if verb == "next" {
			return client.Next(ctx, counter)
		}
		return client.WaitStable(ctx, counter, 0, timeout)
	}
	var callers sync.WaitGroup
	var failed atomic.Int64
	for at := range callerCount {
		callers.Go(func() {
			for range callCount {
				if _, err := call(seqsvr.Key(fmt.Sprint(prefix, at))); err != nil {
					fmt.Fprintln(os.Stderr, err)
					failed.Add(1)
					return
				}
			}
		})
	}
	callers.Wait()
	return failed.Load()
}

func connect(ctx context.Context) (*seqsvr.Client, func(key string) (int64, error)) {
	options := &redis.Options{Addr: os.Getenv("ADDRESS")}
	if folder := os.Getenv("TLS_FOLDER"); folder != "" {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(must(os.ReadFile(folder + "/ca.crt")))
		own := must(tls.LoadX509KeyPair(folder+"/client.crt", folder+"/client.key"))
		options.TLSConfig = &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}
	}
	if os.Getenv("IS_TUNED") != "" {
		options.ContextTimeoutEnabled, options.MaxActiveConns, options.PoolFIFO = true, 100, true
	}
	var client *seqsvr.Client
	switch os.Getenv("CLIENT") {
	case "plain":
		rdb := redis.NewClient(options)
		return nil, func(key string) (int64, error) { return rdb.Incr(ctx, key).Result() }
	case "failover":
		client = must(seqsvr.NewFailover(options, options.Addr))
	default:
		client = seqsvr.New(redis.NewClient(options))
	}
	return client, func(key string) (int64, error) { return client.Next(ctx, seqsvr.Key(key)) }
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}
