package seqsvr;

import io.lettuce.core.RedisException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import seqsvr.Connection.Command;

/**
 * Does {@link Gateway#send} on an event loop. It begins each of the gateway's steps only once that
 * need not wait, so it holds no thread.
 */
final class AsyncCall {
  private static final Deadline NO_WAIT = Deadline.inMs(0);

  private final Gateway gateway;
  private final EventLoop loop;
  private final Command command;
  private final List<String> words;
  private final Deadline deadline;
  private final Retries retries;
  private final CompletableFuture<List<?>> result = new CompletableFuture<>();
  private Future<?> caller;

  /** The node of the running attempt, or null while it is being chosen. */
  private Node node;

  AsyncCall(
      Gateway gateway, EventLoop loop, Command command, List<String> words, Deadline deadline) {
    this.gateway = gateway;
    this.loop = loop;
    this.command = command;
    this.words = words;
    this.deadline = deadline;
    retries = new Retries(deadline);
  }

  /** Once the caller is done, the command is not sent again. */
  CompletableFuture<List<?>> start(Future<?> caller) {
    this.caller = caller;
    guard(this::attempt);
    return result;
  }

  private void attempt() {
    node = null;
    var chosen = gateway.chosenNode();
    after(chosen, deadline, () -> connect(Gateway.awaitNode(chosen, NO_WAIT)));
  }

  private void connect(Node chosen) {
    node = chosen;
    Pool pool = gateway.poolOf(node, 0);
    var turn = pool.take(command);
    Deadline end = deadline.firstShare(Gateway.QUEUE_SHARE);
    after(turn, end, () -> send(gateway.take(node, pool, turn, NO_WAIT)));
  }

  private void send(Gateway.Loan loan) {
    var reply = gateway.dispatch(loan, command, words);
    Deadline end = deadline.atMostMs(Gateway.REPLY_MAX_MS);
    after(reply, end, () -> result.complete(gateway.receive(loan, reply, NO_WAIT)));
  }

  /** Runs a step once the future is done, the time is over or the node is abandoned. */
  private void after(CompletableFuture<?> future, Deadline end, Runnable step) {
    if (future.isDone() || end.hasPassed() || (node != null && node.mustBeLeft())) {
      guard(step);
      return;
    }
    var due = loop.completeAt(end.atMostMs(Node.ABANDON_POLL_MS), new CompletableFuture<>());
    future.whenCompleteAsync((_, _) -> due.complete(null), loop);
    due.thenRun(() -> after(future, end, step));
  }

  private void guard(Runnable step) {
    try {
      step.run();
    } catch (RuntimeException | Error error) {
      if (error instanceof RedisException failed && Errors.isTransient(failed))
        loop.at(retries.pauseAfter(failed), this::resend);
      else result.completeExceptionally(error);
    }
  }

  private void resend() {
    if (retries.isOver() || caller.isDone()) result.completeExceptionally(retries.reported);
    else guard(this::attempt);
  }
}
