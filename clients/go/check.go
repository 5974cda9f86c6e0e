package seqsvr

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/redis/go-redis/v9"
)

// notSeqsvr matches the ways in which a protected Redis or a test double refuses INFO. seqsvr's refusals have a code.
var notSeqsvr = regexp.MustCompile(
	`^(NOAUTH|NOPERM|WRONGPASS|DENIED|ERR AUTH) |(?i:not supported|unsupported|not implemented|unknown command)`)

// send returns the reply to a batch, from a connection that INFO has identified.
func (n *nodes) send(b *batch, via processor, isChecked bool) (reply any, err error) {
	ctx, it := b.context(), b.route.node
	if err := it.recovery.admit(); err != nil {
		return nil, err
	}
	defer func() {
		if it.recovery.note(err); isBroken(err) {
			it.recovery.closeIdle(it.redis)
		}
	}()
	if err := n.confirm(ctx, b.route, via); err != nil {
		return nil, err
	}
	cmd := sentOnce{b.command(ctx)}
	if isChecked {
		err = via.Process(ctx, cmd)
	} else {
		_, err = n.check(ctx, it, via, cmd)
	}
	return cmd.Val(), cmp.Or(err, cmd.Err())
}

// confirm sends INFO alone unless the node's last check has passed, so that a wrong server gets no other command.
func (n *nodes) confirm(ctx context.Context, route route, via redis.Cmdable) (err error) {
	if route.err != nil {
		_, err = n.check(ctx, route.node, via)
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
	info, pipeline := n.newInfo(ctx, it), via.Pipeline()
	err := pipeline.BatchProcess(ctx, append([]redis.Cmder{info}, cmds...)...)
	if err == nil {
		_, err = pipeline.Exec(ctx)
	}
	err = cmp.Or(info.errorAfter(err), err)
	return info.Val(), err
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

func (n *nodes) newInfo(ctx context.Context, it *node) *infoCmd {
	return &infoCmd{StringCmd: redis.NewStringCmd(ctx, "INFO", "seqsvr"), nodes: n, node: it}
}

func (*infoCmd) NoRetry() bool { return true }

// errorAfter takes the error of the command's pipeline, and returns why its other replies must be discarded, or nil.
func (c *infoCmd) errorAfter(pipelineErr error) error {
	if !c.isJudged {
		c.SetErr(pipelineErr) // go-redis does not pass every error of a handshake to the commands.
	}
	return cmp.Or(c.verdict, c.Err())
}

func (c *infoCmd) SetErr(err error) {
	_, isReply := errors.AsType[redis.Error](err)
	isForeign := isReply && Code(err) == "" && notSeqsvr.MatchString(err.Error())
	if !c.isJudged && (err == nil || isForeign) {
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
