// Runs the calls of transactions/driver.ts with the library in clients/go.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"
	"seqsvr"
)

// contexts has the context of each call's work, and failures the error with which a call has ended.
var contexts, failures sync.Map

type call struct {
	id      string
	replies chan string
	hangUp  context.CancelFunc
}

type sqlError string

func (e sqlError) Error() string    { return "" }
func (e sqlError) SQLState() string { return string(e) }

func main() {
	options, err := redis.ParseURL(os.Getenv("SEQSVR_URL"))
	if err != nil {
		log.Fatal(err)
	}
	client, err := seqsvr.Config{IsVisible: isVisible}.New(redis.NewClient(options))
	if err != nil {
		log.Fatal(err)
	}
	other, calls := seqsvr.New(redis.NewClient(options)), map[string]call{}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if it, exists := calls[words[0]]; exists {
			if words[1] == "hangUp" {
				it.hangUp()
			}
			it.replies <- words[len(words)-1]
			continue
		}
		parent, _ := contexts.LoadOrStore(words[2], context.Background())
		ctx, hangUp := context.WithCancel(parent.(context.Context))
		it, own := call{words[0], make(chan string, 1), hangUp}, client
		calls[it.id] = it
		switch words[3] {
		case "other":
			own = other
		case "independent":
			ctx = seqsvr.Independent(ctx)
		}
		go it.run(ctx, own, words[4:])
	}
}

func isVisible(_ context.Context, counter seqsvr.Counter, _ int64) (bool, error) {
	if strings.HasPrefix(counter.Name(), "blind/") {
		return false, context.DeadlineExceeded
	}
	return true, nil
}

func (it call) run(ctx context.Context, client *seqsvr.Client, keys []string) {
	var err error
	if len(keys) > 0 {
		_, err = client.Write(ctx, seqsvr.Key(keys[0]), func(seq int64) error { return errorOf(it.ask("store", seq)) })
	} else {
		err = seqsvr.Transaction(ctx, it.begin, func(ctx context.Context, _ call) error {
			contexts.Store(it.id, ctx)
			return errorOf(it.ask("work"))
		})
	}
	if failures.Store(it.id, err); err == nil {
		fmt.Println(it.id, "ok")
	} else {
		fmt.Println(it.id, "error", kindOf(err))
	}
}

func (it call) Flush() error { return errorOf(it.ask("flush")) }

func (it call) begin(ctx context.Context, run func(call) error) error {
	event, workErr := "commit", run(it)
	if workErr != nil {
		event = "rollback"
	}
	switch reply, err := it.ask(event); reply {
	case "ok":
		return workErr
	case "retry":
		return it.begin(ctx, run)
	case "wrap":
		return fmt.Errorf("rollback: %w", workErr)
	default:
		return err
	}
}

func (it call) ask(event string, values ...any) (string, error) {
	fmt.Println(append([]any{it.id, event}, values...)...)
	reply := <-it.replies
	if id, isRaise := strings.CutPrefix(reply, "raise:"); isRaise {
		err, _ := failures.Load(id)
		return reply, err.(error)
	}
	if strings.HasPrefix(reply, "40") {
		return reply, fmt.Errorf("%s%w", event, sqlError(reply))
	}
	known := map[string]error{"fail": errors.New(event), "hangUp": context.Canceled, "rollBack": seqsvr.ErrRolledBack}
	return reply, known[reply]
}

func errorOf(_ string, err error) error { return err }

// kindOf calls an error retryable if the library's README says to try it again.
func kindOf(err error) string {
	late, isLate := errors.AsType[*seqsvr.LateCommitError](err)
	switch code := seqsvr.Code(err); {
	case errors.Is(err, seqsvr.ErrExpired):
		return "expired retryable"
	case isLate:
		return fmt.Sprint("lateCommit ", len(late.Seqs), " final")
	case errors.Is(err, seqsvr.ErrRolledBack):
		return "rolledBack"
	case errors.Is(err, context.Canceled):
		return "hangUp"
	case code == "ABORTED" || code == "INVALID_ARGUMENT":
		return code + " final"
	}
	return strings.Split(err.Error(), ":")[0]
}
