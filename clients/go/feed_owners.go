package seqsvr

import (
	"context"
	"fmt"
	"slices"
)

// questionsMax limits the counters of one SEQ.STABLE.
const questionsMax = 1_000

// owners asks the owners of a feed's counters for their numbers.
type owners struct {
	client *Client
}

type question struct {
	counter Counter
	cursor  int64
}

// answer has an upTo of at least the cursor.
type answer struct {
	stability
	err error
}

func (o *owners) ask(ctx context.Context, counter Counter, cursor int64) answer {
	return o.askTogether(ctx, []question{{counter, cursor}})[0]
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
			reply.upTo = max(q.cursor, reply.upTo)
			answers[q] = reply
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
	// This capacity keeps the words of a single question off the heap.
	words := append(make([]string, 0, 7), "SEQ.STABLE", "EARLY", "WITHRECENT", questions[0].counter.kind)
	for _, q := range questions {
		words = append(words, q.counter.name, decimal(q.cursor), "0")
	}
	rows, err := itemsOf(o.client.exchange(ctx, command{words, resendFor}))
	return parseAnswers(rows, err, questions)
}

// parseAnswers relies on the order of the rows, which is that of the questions. No owner holds the token 0, so with
// EARLY, a counter without a row stands at its cursor, unless its owner is down.
func parseAnswers(rows []any, err error, questions []question) []answer {
	answers := make([]answer, len(questions))
	for at, q := range questions {
		it := answer{stability{upTo: q.cursor, latest: q.cursor}, err}
		if len(rows) > 0 && (len(questions) == 1 || isRowOf(rows[0], q.counter)) {
			it.stability, it.err = parseRecentRow(rows[0])
			rows = rows[1:]
		}
		answers[at] = it
	}
	if len(questions) > 1 && len(rows) > 0 {
		return slices.Repeat([]answer{{err: unexpectedReply("SEQ.STABLE", rows)}}, len(questions))
	}
	return answers
}

// parseRecentRow reads [name, upTo, latest, token, ranges], or [name, error].
func parseRecentRow(reply any) (stability, error) {
	if _, err := parseStableRow(reply, 0); err != nil {
		return stability{}, err
	}
	row, _ := reply.([]any)
	if len(row) < 5 {
		return stability{}, unexpectedReply("SEQ.STABLE", reply)
	}
	ranges, hasRanges := row[4].([]any)
	words := []string{fmt.Sprint(row[1]), fmt.Sprint(row[2])}
	for _, it := range ranges {
		fields, _ := it.([]any)
		if len(fields) != 3 {
			return stability{}, unexpectedReply("SEQ.STABLE", reply)
		}
		words = append(words, fmt.Sprint(fields[0]), fmt.Sprint(fields[1]), fmt.Sprint(fields[2]))
	}
	if found, isValid := parseStability(words); hasRanges && isValid {
		return found, nil
	}
	return stability{}, unexpectedReply("SEQ.STABLE", reply)
}

func isRowOf(row any, counter Counter) bool {
	fields, _ := row.([]any)
	return len(fields) > 0 && fmt.Sprint(fields[0]) == counter.name
}
