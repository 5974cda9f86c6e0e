package seqsvr

import (
	"context"
	"fmt"
	"time"
)

const (
	presentAskEvery = 200 * time.Millisecond
	presentWaitMax  = time.Minute
)

// Present returns the resume of a device that skips the history. Load the rows that it should show AFTER this call.
// Its first page can repeat the rows of the last seconds. After a crash of seqsvr, this takes the readers' wait. It
// fails like [Feed.Sync], and with TIMEOUT if a writer holds the mark for a minute.
func (f *Feed[ID, Row]) Present(ctx context.Context, id ID) (resume string, err error) {
	d, err := f.newDeviceReader(ctx, id, 0)
	if err != nil {
		return "", err
	}
	err = f.serve(d.end, func() (err error) {
		resume, err = d.findPresent()
		return err
	})
	return resume, err
}

func (d *deviceReader[ID, Row]) findPresent() (string, error) {
	var first *stability
	for startedAt := time.Now(); time.Since(startedAt) < presentWaitMax; sleep(d.ctx, presentAskEvery) {
		if err := d.ask(); err != nil {
			return "", err
		}
		if first == nil {
			first = new(d.heard)
		}
		if err := d.raise(); err != nil {
			return "", err
		}
		if d.startAtPresent(*first) {
			return d.pageOf(nil, false).Resume, nil
		}
	}
	const text = "seqsvr: the mark or the stable number of %s has not moved within %v"
	return "", withCode("TIMEOUT", fmt.Errorf(text, showID(d.key), presentWaitMax))
}

// startAtPresent puts the cursor just below the recent numbers of the first answer. It returns false while a takeover
// or a busy mark keeps the cursor more than a page away from there.
func (d *deviceReader[ID, Row]) startAtPresent(first stability) bool {
	goal := min(d.upTo, first.latest)
	if named := namedAt(first, time.Now()); len(named) > 0 {
		goal = min(goal, named[0].first-1)
	}
	if size := int64(d.size); goal-d.safe > size || (goal == 0 && first.latest > size) {
		return false
	}
	d.cursor, d.purgedAtStart = min(goal, d.safe), min(d.purged, d.safe)
	return true
}
