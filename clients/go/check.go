package seqsvr

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/redis/go-redis/v9"
)

// redisRefusal matches the ways in which a protected Redis refuses INFO. Those of seqsvr also have a code.
var redisRefusal = regexp.MustCompile(`^(NOAUTH|NOPERM|WRONGPASS|DENIED|ERR AUTH|ERR unknown command) `)

// send sends a command, and returns an error unless INFO has identified the connection of its reply.
func (n *nodes) send(ctx context.Context, route route, cmd *redis.Cmd) error {
	if err := n.confirm(ctx, route, route.node.redis); err != nil {
		return err
	}
	if !route.checksEachCommand {
		return route.node.redis.Process(ctx, sentOnce{cmd})
	}
	if _, err := n.check(ctx, route.node, route.node.redis, cmd); err != nil {
		return err
	}
	return cmd.Err()
}

// confirm sends INFO alone unless the node's last check has passed, so that a wrong server gets no other command.
func (n *nodes) confirm(ctx context.Context, route route, rdb *redis.Client) (err error) {
	if route.err != nil {
		_, err = n.check(ctx, route.node, rdb)
	}
	return err
}

// checkOnConnect makes go-redis check each new connection BEFORE it sends a command or subscribes again.
func (n *nodes) checkOnConnect(it *node, options *redis.Options) {
	onConnect := options.OnConnect
	options.OnConnect = func(ctx context.Context, connection *redis.Conn) error {
		if _, err := n.check(ctx, it, connection); err != nil {
			return fmt.Errorf("%w", err) // go-redis removes one wrapper.
		}
		if onConnect == nil {
			return nil
		}
		return onConnect(ctx, connection)
	}
}

// check sends INFO and then cmds on one connection. After an error, the caller must discard their replies.
func (n *nodes) check(ctx context.Context, it *node, via redis.Cmdable, cmds ...redis.Cmder) (string, error) {
	info := &infoCmd{StringCmd: redis.NewStringCmd(ctx, "INFO", "seqsvr"), nodes: n, node: it}
	pipeline := via.Pipeline()
	err := pipeline.BatchProcess(ctx, append([]redis.Cmder{info}, cmds...)...)
	if err == nil {
		_, err = pipeline.Exec(ctx)
	}
	if !info.isJudged {
		info.SetErr(err) // go-redis does not pass every error of a handshake to the commands.
	}
	return info.Val(), cmp.Or(info.verdict, info.Err())
}

// infoCmd fails as soon as its reply shows a wrong node. go-redis then drops the connection from its pool, so that the
// next attempt can reach another backend of a load balancer.
type infoCmd struct {
	*redis.StringCmd
	nodes    *nodes
	node     *node
	isJudged bool
	verdict  error
}

func (*infoCmd) NoRetry() bool { return true }

func (c *infoCmd) SetErr(err error) {
	if !c.isJudged && (err == nil || (Code(err) == "" && redisRefusal.MatchString(err.Error()))) {
		c.isJudged, c.verdict = true, c.nodes.noteInfo(c.node, c.Val())
	}
	if isWrongNode(c.verdict) {
		err = c.verdict
	}
	c.StringCmd.SetErr(err)
}

func fieldsOf(info string) map[string]string {
	fields := map[string]string{}
	for line := range strings.Lines(info) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		fields[name] = value
	}
	return fields
}
