package seqsvr

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"regexp"
	"slices"

	"github.com/redis/go-redis/v9"
)

var (
	// ErrRolledBack says that the function of a write or scope has saved nothing. Wrap it only if the transaction can
	// no longer commit, as after a successful ROLLBACK, and never for a failed COMMIT.
	ErrRolledBack = errors.New("rolled back")
	// ErrLate says that a record is committed, but that readers may have passed it. Give it a new number.
	ErrLate = withCode("TIMEOUT", errors.New("seqsvr: the record was committed too late"))
	// ErrExpired says that a transaction is too slow to commit in time. Try it again after its rollback.
	ErrExpired = withCode("TIMEOUT",
		errors.New("seqsvr: the reservation expired before the commit; roll back and retry"))
	// ErrNotVisible says that Config.IsVisible did not find a record, or failed. Nothing was settled.
	ErrNotVisible = withCode("INVALID_ARGUMENT", errors.New("seqsvr: the visibility check did not find the record"))
	// ErrClosed ends the Follow calls of a closed Client, and all calls of a closed Feed.
	ErrClosed = withCode("CLOSED", errors.New("seqsvr: the client or feed is closed"))
	// ErrCursorAhead says that a reader would skip records, so it must start from 0. Its cursor is above its counter,
	// which can also mean that the cluster is the wrong one. In a Feed, it may be of another id, or behind a purge.
	ErrCursorAhead = withCode("OUT_OF_RANGE", errors.New("seqsvr: the cursor is above its counter"))
	// ErrSlowDatabase refuses a write while earlier ones come back late. Try it again later.
	ErrSlowDatabase = withCode("RESOURCE_EXHAUSTED",
		errors.New("seqsvr: the database is slow, so writes are limited; nothing was reserved or stored"))

	errTransactionFailed = withCode("ABORTED", errors.New("seqsvr: nothing was stored, because the transaction of "+
		"this write has failed; give work that commits by itself an Independent context"))
	errUnawaitedRun   = withCode("INVALID_ARGUMENT", errors.New("seqsvr: begin must call run, and return only after it"))
	errNoReturn       = errors.New("seqsvr: the function did not return")
	errUnknownOutcome = errors.New("seqsvr: the transaction may still commit")
)

// LateError is the ErrLate of [Reservation.Settle]. Save the record again under new numbers of these counters.
type LateError struct{ Counters []Counter }

// Error says how many counters were late.
func (e *LateError) Error() string {
	return fmt.Sprintf("%v for %d counters", ErrLate, len(e.Counters))
}

// Unwrap returns ErrLate.
func (e *LateError) Unwrap() error { return ErrLate }

// LateCommitError is the ErrLate of [Client.WriteMany], [Transaction] and [Client.Scope], and wraps a [*LateError]. The
// records ARE committed, so do not insert them again. Give those in Counters new numbers with [Client.WriteRepeatable].
// Seqs has the late ones.
type LateCommitError struct {
	Counters []Counter
	Seqs     []int64
}

// Error says how many records were late.
func (e *LateCommitError) Error() string {
	return fmt.Sprintf("seqsvr: the commit succeeded, but too late for %d of its records; renumber them", len(e.Seqs))
}

// Unwrap returns a *LateError with the same counters.
func (e *LateCommitError) Unwrap() error { return &LateError{e.Counters} }

func (e *LateCommitError) add(reservation *Reservation, late []Counter) {
	for counter, seq := range reservation.numbers {
		if slices.Contains(late, counter) {
			e.Counters, e.Seqs = append(e.Counters, counter), append(e.Seqs, seq)
		}
	}
}

// handledRollback wraps an ErrRolledBack that an inner write or scope has already acted on.
type handledRollback struct{ error }

func (e *handledRollback) Unwrap() error { return e.error }

func isNewRollback(err error) bool {
	switch err := err.(type) {
	case *handledRollback:
		return false
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(err.Unwrap(), isNewRollback)
	case interface{ Unwrap() error }:
		return isNewRollback(err.Unwrap())
	}
	return errors.Is(err, ErrRolledBack)
}

var codeInReply = regexp.MustCompile(`^[A-Z]+ ([A-Z_]+):`)

// Code returns the code of an error, such as "INVALID_ARGUMENT" or "RESOURCE_EXHAUSTED", also through wrapping. A
// deadline gives "TIMEOUT", a cancelled context "ABORTED" and a failed connection "UNAVAILABLE", even if it was that
// of a save function. Other errors and nil give "".
func Code(err error) string {
	if coded, ok := errors.AsType[*codedError](err); ok {
		return coded.code
	}
	if reply, ok := errors.AsType[redis.Error](err); ok {
		if match := codeInReply.FindStringSubmatch(reply.Error()); match != nil {
			return match[1]
		}
	}
	_, isNetwork := errors.AsType[*net.OpError](err)
	switch {
	case errors.Is(err, redis.ErrClosed):
		return "CLOSED"
	case errors.Is(err, context.Canceled):
		return "ABORTED"
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return "TIMEOUT"
	case isWrongNode(err):
		return "UNAVAILABLE"
	case isNetwork, errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, redis.ErrPoolTimeout):
		return "UNAVAILABLE"
	}
	return ""
}

// Argument returns "id" or "cursor" if a [Feed] has rejected that argument, which deserves a 4xx, and otherwise "". The
// code INVALID_ARGUMENT without an argument is the application's own mistake, such as a wrong query.
func Argument(err error) string {
	if rejected, ok := errors.AsType[*argumentError](err); ok {
		return rejected.argument
	}
	if errors.Is(err, ErrCursorAhead) {
		return "cursor"
	}
	return ""
}

type argumentError struct {
	error
	argument string
}

// withArgument names the device's argument in an error that came from checking it, or from asking about its counter.
func withArgument(argument string, err error) error {
	if err == nil || Code(err) != "INVALID_ARGUMENT" {
		return err
	}
	return &argumentError{withCode("INVALID_ARGUMENT", err), argument}
}
func (e *argumentError) Unwrap() error { return e.error }
func (*argumentError) RedisError()     {}

type codedError struct {
	error
	code string
}

func withCode(code string, err error) error { return &codedError{err, code} }
func (e *codedError) Unwrap() error         { return e.error }

// replyError is a node's error for one call of a batch.
type replyError string

func (e replyError) Error() string { return string(e) }
func (replyError) RedisError()     {}

// invalid returns the form of a node's reply, so that a caller need not know which side found its mistake.
func invalid(format string, args ...any) error {
	return replyError("REFUSED INVALID_ARGUMENT: " + fmt.Sprintf(format, args...))
}

// wrongNodeError refuses the identity of a node. isFinal is false while another listed node may still come up.
type wrongNodeError struct {
	text    string
	isFinal bool
}

func (e *wrongNodeError) Error() string { return "seqsvr: " + e.text }

func isWrongNode(err error) bool {
	_, isWrong := errors.AsType[*wrongNodeError](err)
	return isWrong
}

func unexpectedReply(command string, reply any) error {
	return withCode("PROTOCOL", fmt.Errorf("seqsvr: unexpected reply to %s: %.200s", command, fmt.Sprint(reply)))
}

func isTransient(err error) bool {
	if wrong, isWrong := errors.AsType[*wrongNodeError](err); isWrong {
		return !wrong.isFinal
	}
	if _, isReply := errors.AsType[redis.Error](err); isReply {
		return redis.HasErrorPrefix(err, "LOADING ") || redis.HasErrorPrefix(err, "TRYAGAIN ")
	}
	return err != nil && !errors.Is(err, redis.ErrClosed) && Code(err) != "PROTOCOL"
}

// isBroken reports whether a connection has failed, or could not be made.
func isBroken(err error) bool {
	_, isNetwork := errors.AsType[*net.OpError](err)
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return isNetwork || isUntrusted || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// isRefusal reports whether a new connection would fail in the same way, as with a wrong token or certificate.
func isRefusal(err error) bool {
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return isUntrusted || !isTransient(err)
}

func warn(what string, cause any) { slog.Warn("seqsvr: "+what, "cause", cause) }
