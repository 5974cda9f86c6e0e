package seqsvr;

import java.util.HexFormat;
import java.util.function.IntPredicate;

/** Escapes users' text, such as keys. */
final class Texts {
  private Texts() {}

  /** Returns a text as a JSON string. */
  static String toJson(String text) {
    return '"' + escape(text, unit -> unit < ' ' || unit == '"' || unit == '\\') + '"';
  }

  /** Returns JSON in printable ASCII, so that different texts look different and take one line. */
  static String printable(String json) {
    return escape(json, unit -> unit > '~');
  }

  /** Returns a whole text for a log or an error message. */
  static String quote(String text) {
    return printable(toJson(text));
  }

  private static String escape(String text, IntPredicate needsEscape) {
    var escaped = new StringBuilder();
    for (char unit : text.toCharArray()) {
      if (needsEscape.test(unit)) escaped.append("\\u").append(HexFormat.of().toHexDigits(unit));
      else escaped.append(unit);
    }
    return escaped.toString();
  }
}
