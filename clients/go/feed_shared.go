package seqsvr

import (
	"context"
	"runtime"
	"sync"
)

// rowsRequest asks for the first limit rows of a key above after. It is also the sharing key of a read.
type rowsRequest struct {
	key   string
	after int64
	limit int
}

// sharedReads serves the callers that wait for the same rows with one call.
type sharedReads[Row any] struct {
	queue *callbackQueue

	lock    sync.Mutex
	waiting map[rowsRequest]*sharedRead[Row]
}

type sharedRead[Row any] struct {
	*outcome[[]Row]
	callerCount int
	cancel      context.CancelFunc
}

// read returns rows that other callers may have too. Its call runs in no caller's context, and ends with the last one.
func (s *sharedReads[Row]) read(
	ctx context.Context, request rowsRequest, call func(context.Context) ([]Row, error),
) ([]Row, error) {
	s.lock.Lock()
	shared := s.waiting[request]
	if shared == nil {
		own, cancel := context.WithCancel(context.Background())
		shared = &sharedRead[Row]{outcome: newOutcome[[]Row](), cancel: cancel}
		s.waiting[request] = shared
		go s.serve(own, request, shared, call)
	}
	shared.callerCount++
	s.lock.Unlock()
	select {
	case <-shared.done:
		return shared.value, shared.err
	case <-ctx.Done():
		s.leave(request, shared)
		return nil, context.Cause(ctx)
	}
}

func (s *sharedReads[Row]) serve(
	ctx context.Context, request rowsRequest, shared *sharedRead[Row], call func(context.Context) ([]Row, error),
) {
	defer shared.cancel()
	runtime.Gosched() // The other devices that the same message has woken can then still join.
	err := s.queue.run(ctx, request.key, func(ctx context.Context) error {
		s.seal(request, shared)
		shared.run(ctx, "Read", func() ([]Row, error) { return call(ctx) })
		return nil
	})
	s.seal(request, shared)
	shared.fail(err)
}

// seal must come BEFORE the call, which would be older than the stable number of a caller that joins later.
func (s *sharedReads[Row]) seal(request rowsRequest, shared *sharedRead[Row]) {
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.waiting[request] == shared {
		delete(s.waiting, request)
	}
}

func (s *sharedReads[Row]) leave(request rowsRequest, shared *sharedRead[Row]) {
	s.lock.Lock()
	defer s.lock.Unlock()
	if shared.callerCount--; shared.callerCount > 0 {
		return
	}
	shared.cancel()
	if s.waiting[request] == shared {
		delete(s.waiting, request)
	}
}
