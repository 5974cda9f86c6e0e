package seqsvr;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.math.BigInteger;

/** Names a sequence. {@code key("42")} and {@code uid(42)} are different counters. */
public record Counter(boolean isUid, String name) {
  /** Returns the counter of a text with 1 to 512 bytes of UTF-8. */
  public static Counter key(String name) {
    return new Counter(false, name);
  }

  /** Returns the counter of an unsigned number in the range of the cluster. */
  public static Counter uid(long uid) {
    return new Counter(true, Long.toUnsignedString(uid));
  }

  /** Returns a valid name as a node spells it, without leading zeros or unpaired surrogates. */
  String canonicalName() {
    return isUid ? new BigInteger(name).toString() : new String(name.getBytes(UTF_8), UTF_8);
  }

  String kind() {
    return isUid ? "uid" : "key";
  }
}
