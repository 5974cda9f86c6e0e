package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;

class TextsTest {
  @Test
  void keyTakesOneLineAndShowsEveryCharacter() {
    String shown = new SeqClient.Numbered(Counter.key("a\"\n\u0430"), 7).toString();
    assertEquals("number 7 of key \"a\\u0022\\u000a\\u0430\"", shown);
  }
}
