package seqsvr;

import java.util.List;
import java.util.Objects;

/**
 * What {@link Feed#syncMany} returns. It is ready for a JSON library such as Jackson.
 *
 * @param <Id> the type of the feed's ids
 * @param <Row> the type of the feed's rows
 * @param pages a page for each id that has rows or a new cursor, in no particular order. All other
 *     ids keep their cursors.
 * @param more whether the device should save the pages, and ask again immediately with all its ids
 * @param partial whether rows or ids were left out, also if asking again immediately would bring
 *     nothing new
 */
public record SyncManyResult<Id, Row>(
    List<IdPage<Id, Row>> pages, List<IdFailure<Id>> errors, boolean more, boolean partial) {

  /** Creates a result that is partial only if it has more. */
  public SyncManyResult(List<IdPage<Id, Row>> pages, List<IdFailure<Id>> errors, boolean more) {
    this(pages, errors, more, more);
  }

  /** The {@link Feed.Page} of one id. It has {@code more} only if its cursor has moved. */
  public record IdPage<Id, Row>(Id id, List<Row> rows, String cursor, String resume, boolean more) {
    /** Creates a page whose resume names no early rows. */
    public IdPage(Id id, List<Row> rows, String cursor, boolean more) {
      this(id, rows, cursor, "r" + cursor, more);
    }
  }

  /** Says why one id got no page. Its getters are what a device may see. */
  public static final class IdFailure<Id> {
    private final Id id;
    private final String code;
    private final String argument;
    private final transient RuntimeException error;

    /** Takes the code and the argument from {@code error}. */
    public IdFailure(Id id, RuntimeException error) {
      this.id = id;
      this.error = error;
      code = Objects.requireNonNullElse(SeqError.codeOf(error), "UNAVAILABLE");
      argument = SeqError.argumentOf(error);
    }

    /** Returns the id as the caller has passed it. */
    public Id getId() {
      return id;
    }

    /** Returns the code of the error, or UNAVAILABLE for a callback's own exception. */
    public String getCode() {
      return code;
    }

    /** Returns "id" or "cursor" if the device has sent a wrong one, and otherwise null. */
    public String getArgument() {
      return argument;
    }

    /** Returns what sync would have thrown. It is no getter, so JSON leaves its message out. */
    public RuntimeException error() {
      return error;
    }

    @Override
    public String toString() {
      return id + ": " + error;
    }
  }
}
