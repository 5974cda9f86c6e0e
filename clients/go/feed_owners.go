package seqsvr

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/redis/go-redis/v9"
)

const (
	// questionsMax limits the counters of one SEQ.STABLE.
	questionsMax = 1_000
	// unknownLatest equals no cursor that has a row above it, and no row exceeds it.
	unknownLatest = math.MaxInt64
)

// owners asks the owners of a feed's counters for their numbers.
type owners struct {
	client *Client
}

type question struct {
	counter Counter
	cursor  int64
}

// answer has the stable number, which is at least the cursor, and the counter's highest number.
type answer struct {
	upTo, latest int64
	err          error
}

func (o *owners) ask(ctx context.Context, counter Counter, cursor int64) (upTo, latest int64, err error) {
	if err := counter.check(); err != nil {
		return cursor, unknownLatest, err
	}
	only := o.askTogether(ctx, []question{{counter, cursor}})[0]
	return only.upTo, only.latest, only.err
}

// askAll answers up to questionsMax questions about valid counters, usually with one command for each kind.
//
// A reply names only counters, so a command has each counter once, with its lowest cursor. The answer also holds for
// the higher cursors that the counter has reached. The others are asked again, because only the owner can reject them.
func (o *owners) askAll(ctx context.Context, questions []question) map[question]answer {
	answers := make(map[question]answer, len(questions))
	for rest := slices.Clone(questions); len(rest) > 0; {
		asked, indexOf := lowestCursors(rest)
		replies := o.askTogether(ctx, asked)
		rest = slices.DeleteFunc(rest, func(q question) bool {
			at, isAsked := indexOf[q.counter]
			if !isAsked {
				return false
			}
			reply := replies[at]
			isReached := q.cursor <= max(reply.upTo, reply.latest)
			if reply.err == nil && q != asked[at] && !isReached {
				return false
			}
			answers[q] = answer{max(q.cursor, reply.upTo), reply.latest, reply.err}
			return true
		})
	}
	return answers
}

// lowestCursors returns a question for each counter that has the kind of the first, and the index of each counter.
func lowestCursors(questions []question) (lowest []question, indexOf map[Counter]int) {
	indexOf = make(map[Counter]int, len(questions))
	for _, q := range questions {
		if at, isKnown := indexOf[q.counter]; isKnown {
			lowest[at].cursor = min(lowest[at].cursor, q.cursor)
		} else if q.counter.kind == questions[0].counter.kind {
			indexOf[q.counter], lowest = len(lowest), append(lowest, q)
		}
	}
	return lowest, indexOf
}

// askTogether asks about different counters of one kind in one command, whose failure is the answer to each.
func (o *owners) askTogether(ctx context.Context, questions []question) []answer {
	args := append(make([]any, 0, 3+3*len(questions)), "SEQ.STABLE", "EARLY", questions[0].counter.kind)
	for _, q := range questions {
		args = append(args, q.counter.name, q.cursor, 0)
	}
	return parseAnswers(o.client.do(ctx, command{args: args, limit: resendFor}), questions)
}

// parseAnswers relies on the order of the rows, which is that of the questions. No owner holds the token 0, so with
// EARLY, a counter without a row stands at its cursor, unless its owner is down.
func parseAnswers(reply *redis.Cmd, questions []question) []answer {
	rows, err := reply.Slice()
	answers := make([]answer, len(questions))
	for at, q := range questions {
		it := answer{q.cursor, q.cursor, err}
		if len(rows) > 0 && (len(questions) == 1 || isRowOf(rows[0], q.counter)) {
			it.upTo, it.latest, it.err = parseStableRow(rows[0], q.cursor)
			rows = rows[1:]
		}
		answers[at] = it
	}
	if len(questions) > 1 && len(rows) > 0 {
		return slices.Repeat([]answer{{err: unexpectedReply("SEQ.STABLE", rows)}}, len(questions))
	}
	return answers
}

func isRowOf(row any, counter Counter) bool {
	fields, _ := row.([]any)
	return len(fields) > 0 && fmt.Sprint(fields[0]) == counter.name
}
