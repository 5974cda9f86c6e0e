package seqsvr

import (
	"cmp"
	"context"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	nodesMax   = 32
	checkEvery = 500 * time.Millisecond
	// A health check may take twice as long as the previous one, within these limits, so a slow node stays usable.
	checkLimitMin = 2 * time.Second
	checkLimitMax = 6 * time.Second
)

var hostAndPort = regexp.MustCompile(
	`^(?:[\w-]{1,63}(?:\.[\w-]{1,63})*\.?|\[[\da-fA-F.]*:[\da-fA-F:.]+(?:%[\w.-]+)?\]):([1-9]\d{0,4})$`)

// NewFailover returns a Client for 1 to 32 nodes of one cluster. It prefers the active node, and fails over when a
// node stops, crashes or freezes. It checks every node twice a second until Close, and needs none to be up yet.
//
// Each address is the HOST:PORT of a Redis port, or a comma-separated list of them. options has the token, TLS and pool
// settings for every node, and may be nil. Its Addr is not used. An invalid list gives the code INVALID_ARGUMENT.
func NewFailover(options *redis.Options, addresses ...string) (*Client, error) {
	return Config{}.NewFailover(options, addresses...)
}

// NewFailover is [NewFailover] with these settings. Invalid ones give the code INVALID_ARGUMENT.
func (config Config) NewFailover(options *redis.Options, addresses ...string) (*Client, error) {
	addresses, err := parseAddresses(addresses)
	if err != nil {
		return nil, err
	}
	c, err := config.newClient(addresses...)
	if err != nil {
		return nil, err
	}
	options = cmp.Or(options, &redis.Options{})
	var owned []*redis.Client
	for _, it := range c.nodes.listed {
		checked := optionsFor(it.address, *options)
		c.nodes.checkOnConnect(it, checked)
		rdb, checker := redis.NewClient(checked), newChecker(optionsFor(it.address, *options))
		skipMaintenanceHandshake(rdb)
		skipMaintenanceHandshake(checker)
		c.nodes.connectThrough(it, rdb)
		owned = append(owned, it.redis, checker)
		go c.nodes.monitor(c.follower.ctx, it, checker)
	}
	stop := c.follower.stop
	c.release = sync.OnceFunc(func() {
		stop()
		for _, rdb := range owned {
			rdb.Close()
		}
	})
	c.closeWhenDropped()
	return c, nil
}

func parseAddresses(lists []string) (addresses []string, err error) {
	for address := range strings.SplitSeq(strings.Join(lists, ","), ",") {
		address = strings.TrimSpace(address)
		if address == "" || slices.Contains(addresses, address) {
			continue
		}
		match := hostAndPort.FindStringSubmatch(address)
		if match != nil {
			_, err = strconv.ParseUint(match[1], 10, 16)
		}
		if match == nil || err != nil {
			if at := strings.LastIndex(address, "@"); at >= 0 {
				address = "..." + address[at:] // A URL may contain a token.
			}
			return nil, invalid("a node's address must be HOST:PORT or [IPv6]:PORT, got %q", address)
		}
		addresses = append(addresses, address)
	}
	if len(addresses) == 0 || len(addresses) > nodesMax {
		return nil, invalid("a client must have 1 to %d nodes, got %d", nodesMax, len(addresses))
	}
	return addresses, nil
}

func optionsFor(address string, options redis.Options) *redis.Options {
	// redis.ParseURL expects the URL's host in the certificate, but each node has a certificate for its own.
	if host, _, _ := net.SplitHostPort(options.Addr); options.TLSConfig != nil && options.TLSConfig.ServerName == host {
		options.TLSConfig = options.TLSConfig.Clone()
		options.TLSConfig.ServerName, _, _ = net.SplitHostPort(address)
	}
	options.Addr = address
	options.DialerRetries = cmp.Or(options.DialerRetries, 1) // The next attempt may go to another node.
	// By default, go-redis opens further connections for pipelines.
	options.PipelinePoolSize = cmp.Or(options.PipelinePoolSize, -1)
	return &options
}

// newChecker gives health checks a connection of their own, so that a busy pool does not look like a frozen node.
func newChecker(options *redis.Options) *redis.Client {
	options.PoolSize, options.MinIdleConns, options.MaxRetries, options.Limiter = 1, 0, -1, nil
	options.ContextTimeoutEnabled, options.ReadTimeout, options.WriteTimeout = true, checkLimitMax, checkLimitMax
	options.DialTimeout = checkLimitMax
	return redis.NewClient(options)
}

// monitor reports at least once, so that no call waits for the first route of a closed client.
func (n *nodes) monitor(ctx context.Context, it *node, checker *redis.Client) {
	for limit, hasWarned := checkLimitMax, false; ; {
		start := time.Now()
		limited, stop := context.WithTimeout(ctx, limit)
		info, err := n.check(limited, it, checker)
		stop()
		if isWrongNode(err) || err == errUnidentified {
			err = nil // The node has answered.
		}
		limit = min(max(2*time.Since(start), checkLimitMin), checkLimitMax)
		if err != nil && !hasWarned && ctx.Err() == nil {
			warn(it.address+" failed its health check", err)
		}
		hasWarned = err != nil
		isClosed := err != nil && !isRefusal(err) && Code(err) != "TIMEOUT"
		n.noteHealth(it, rankOf(info, err), isClosed || fieldsOf(info)["seqsvr_draining"] == "1")
		if !sleep(ctx, checkEvery) {
			return
		}
	}
}

func rankOf(info string, err error) rank {
	switch fields := fieldsOf(info); {
	case err != nil && isRefusal(err):
		return rankRefusing
	case err != nil:
		return rankDown
	case fields["seqsvr_ready"] != "1":
		return rankUnready
	case fields["seqsvr_primary"] == "1":
		return rankPrimary
	}
	return rankReady
}
