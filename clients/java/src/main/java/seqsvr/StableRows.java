package seqsvr;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.NestedMultiOutput;
import java.nio.ByteBuffer;
import java.util.List;

/**
 * Decodes the reply to SEQ.STABLE, or to a batch that may have it. It keeps the error of one
 * counter in that counter's row, where Lettuce would fail the whole command with it.
 */
final class StableRows extends NestedMultiOutput<String, String> {
  private boolean isList;

  StableRows() {
    super(StringCodec.UTF8);
  }

  /** Returns the stable number of a row, or throws its error. */
  static long upToOf(List<?> row) {
    if (row.get(1) instanceof RedisCommandExecutionException error) throw Errors.of(error);
    return Long.parseLong((String) row.get(1));
  }

  @Override
  public void multi(int count) {
    isList = true;
    super.multi(count);
  }

  @Override
  public void setError(ByteBuffer error) {
    if (isList) output.add(new RedisCommandExecutionException(UTF_8.decode(error).toString()));
    else super.setError(error);
  }
}
