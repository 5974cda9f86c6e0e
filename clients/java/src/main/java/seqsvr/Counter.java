package seqsvr;

import java.math.BigInteger;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Names a sequence. {@code key("42")} and {@code uid(42)} are different counters. */
public record Counter(boolean isUid, String name) {
  private static final Pattern UUID =
      Pattern.compile("(?i)[\\da-f]{8}(-[\\da-f]{4}){3}-[\\da-f]{12}");
  private static final int UUID_LENGTH = 36;

  /** Returns the counter of a text with 1 to 512 bytes of UTF-8. */
  public static Counter key(String name) {
    return new Counter(false, name);
  }

  /** Returns the counter of an unsigned number in the range of the cluster. */
  public static Counter uid(long uid) {
    return new Counter(true, Long.toUnsignedString(uid));
  }

  /** Returns a valid name as a node spells it, without leading zeros. */
  String canonicalName() {
    return isUid ? new BigInteger(name).toString() : name;
  }

  /** An encoder would replace a lone surrogate, so that different keys would share a counter. */
  void requireWellFormed() {
    for (int at = 0; at < name.length(); ) {
      int point = name.codePointAt(at);
      if (point >= Character.MIN_SURROGATE && point <= Character.MAX_SURROGATE)
        throw Errors.invalid("a key must be well-formed Unicode, got text with a lone surrogate");
      at += Character.charCount(point);
    }
  }

  boolean hasCapitalUuid() {
    if (isUid || name.length() < UUID_LENGTH) return false;
    Matcher uuid = UUID.matcher(name);
    while (uuid.find()) if (uuid.group().chars().anyMatch(Character::isUpperCase)) return true;
    return false;
  }

  /** Returns the kind and the name for a log or an error message. */
  String shown() {
    return kind() + " " + (isUid ? name : Texts.quote(name));
  }

  String kind() {
    return isUid ? "uid" : "key";
  }
}
