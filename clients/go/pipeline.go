package seqsvr

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
)

// pipelinedCmd gives its caller the reply as soon as go-redis has read it. A later command may wait for a dead owner,
// and if the connection breaks, go-redis overwrites the results of all commands.
type pipelinedCmd struct {
	sentOnce
	request *request
	// info is nil if the connection was checked before.
	info *infoCmd
}

func (c *pipelinedCmd) SetErr(err error) {
	c.Cmd.SetErr(err)
	_, isErrorReply := errors.AsType[redis.Error](err)
	if (isErrorReply || (err == nil && c.Val() != nil)) && (c.info == nil || c.info.hasPassed()) {
		c.request.finish(c.Val(), err)
	}
}

// sendPipeline finishes the requests that get a reply. Its error applies to the others.
func (n *nodes) sendPipeline(ctx context.Context, batch []*request, via processor, isChecked bool) error {
	pipeline := via.Pipeline()
	var info *infoCmd
	if !isChecked {
		info = n.newInfo(ctx, batch[0].route.node)
		_ = pipeline.Process(ctx, info) // It only queues the command.
	}
	cmds := make([]pipelinedCmd, len(batch))
	for at, r := range batch {
		cmds[at] = pipelinedCmd{sentOnce{r.cmd}, r, info}
		_ = pipeline.Process(ctx, &cmds[at])
	}
	_, err := pipeline.Exec(ctx)
	if info != nil {
		if err := info.errorAfter(err); err != nil {
			return err
		}
	}
	for _, r := range batch {
		// A hook may have answered in place of the node.
		if r.cmd.Val() != nil || r.cmd.Err() != nil {
			r.finish(r.cmd.Val(), r.cmd.Err())
		}
	}
	return err
}

// contextOf returns the context of a pipeline. It lasts for the most patient caller, and no caller can cancel it.
func contextOf(batch []*request) (context.Context, context.CancelFunc) {
	var latest time.Time
	for _, r := range batch {
		if deadline, _ := r.ctx.Deadline(); deadline.After(latest) {
			latest = deadline
		}
	}
	return context.WithDeadline(context.Background(), latest)
}
