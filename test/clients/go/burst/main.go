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
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

const pauseAfterError = 200 * time.Millisecond

func main() {
	take := connect(context.Background())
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
		fmt.Println(succeeded.Load(), failed.Load())
	}
}

func connect(ctx context.Context) func(key string) (int64, error) {
	folder, roots := os.Getenv("TLS_FOLDER"), x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(folder + "/ca.crt")))
	own := must(tls.LoadX509KeyPair(folder+"/client.crt", folder+"/client.key"))
	options := &redis.Options{
		Addr:      os.Getenv("ADDRESS"),
		TLSConfig: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}},
	}
	var client *seqsvr.Client
	switch os.Getenv("CLIENT") {
	case "plain":
		rdb := redis.NewClient(options)
		return func(key string) (int64, error) { return rdb.Incr(ctx, key).Result() }
	case "failover":
		client = must(seqsvr.NewFailover(options, options.Addr))
	default:
		client = seqsvr.New(redis.NewClient(options))
	}
	return func(key string) (int64, error) { return client.Next(ctx, seqsvr.Key(key)) }
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}
