package seqsvr;

import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.StatusOutput;
import io.lettuce.core.protocol.Command;
import io.lettuce.core.protocol.CommandArgs;
import io.lettuce.core.protocol.CommandType;
import io.lettuce.core.tracing.TraceContext;
import io.lettuce.core.tracing.TraceContextProvider;
import java.util.concurrent.CompletableFuture;

/**
 * A health check that stays out of the application's traces. Lettuce starts a span only for a
 * CompleteableCommand, and does not wrap a command in one if it provides its own trace context.
 */
final class Probe extends Command<String, String, String> implements TraceContextProvider {
  final CompletableFuture<String> reply = new CompletableFuture<>();

  Probe(CommandType type, String... words) {
    super(
        type,
        new StatusOutput<>(StringCodec.UTF8),
        new CommandArgs<>(StringCodec.UTF8).addValues(words));
  }

  @Override
  public TraceContext getTraceContext() {
    return TraceContext.EMPTY;
  }

  @Override
  public void complete() {
    super.complete();
    if (getError() == null) reply.complete(get());
    else reply.completeExceptionally(new RedisCommandExecutionException(getError()));
  }

  @Override
  public boolean completeExceptionally(Throwable error) {
    reply.completeExceptionally(error);
    return super.completeExceptionally(error);
  }

  @Override
  public void cancel() {
    super.cancel();
    reply.cancel(false);
  }
}
