package seqsvr;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.lettuce.core.RedisURI;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class PinTest {
  /**
   * A row has rounds of reports, the cluster option, and which nodes are accepted at the end. A
   * report is ID/FOUNDING/FORMER;LINKED.
   */
  @ParameterizedTest(name = "{0}")
  @CsvSource(
      delimiter = '|',
      textBlock =
          """
          another cluster               | a/1/ > b/2/                      |   | n
          another founding              | a/1/ > a/2/                      |   | n
          the cluster returns           | a/1/ > b/2/ > a/1/               |   | y
          two restores in a row         | a/1/ > c/1/b,a                   |   | y
          restore of another founding   | a/1/ > b/2/a                     |   | n
          restore without a founding    | a/1/ > b/0/a                     |   | y
          founding id is lost           | a/1/ > a/0/                      |   | n
          predecessor                   | a/1/ > b/1/a > a/1/              |   | n
          second restore of a snapshot  | a/1/ > b/1/a > c/1/a             |   | n
          no founding id                | a/1/ a/1/ a                      |   | yyn
          no identity                   | nameless                         |   | n
          linked set                    | a/1/;b// > b/2/                  |   | y
          set linked later              | a/1/ > b/2/;a/1/                 |   | y
          linked set founded again      | a/1/;b/2/ > b/3/;a/1/            |   | n
          outdated link                 | c/1/a > b/2/;a/1/ > a/1/         |   | n
          option names a former id      | b/1/a                            | a | y
          option names a linked set     | b/2/;a//                         | a | y
          option beats a majority       | a/1/ b/2/ b/2/                   | a | ynn
          option with two foundings     | a/1/ a/2/                        | a | nn
          new client in a tie           | a/1/ b/2/                        |   | nn
          a tie pins nothing            | a/1/ b/2/ down > a/1/ b/2/ b/2/  |   | nyy
          half of the list              | a/1/ a/1/ b/2/ down              |   | nnn-
          only one answer               | a/1/ down starting               |   | y--
          Redis has no vote             | a/1/ redis redis                 |   | ynn
          two sets vote together        | a/1/;b// b/2/;a// c/3/           |   | yyn
          restore votes as one history  | a/1/ b/1/a                       |   | ny
          two restores and their source | a/1/ b/1/a c/1/a                 |   | nnn
          pinned client in a tie        | a/1/ down > a/1/ b/2/            |   | yn
          pinned client is outvoted     | a/1/ down down > a/1/ b/2/ b/2/  |   | nnn
          a node votes while it is down | a/1/ b/2/ > a/1/ down            |   | n-
          """)
  void decidesInAnyListOrder(String title, String rounds, String cluster, String expected) {
    int count = expected.length();
    for (int shift = 0; shift < count; shift++) {
      var listed = Node.parseAll(new RedisURI(), "a:1,b:1,c:1,d:1").subList(0, count);
      var nodes = new Nodes(listed, cluster == null ? "" : idOf(cluster));
      List<Health> reports = new ArrayList<>();
      for (String round : rounds.split(" > ")) {
        reports.clear();
        for (String node : round.split(" "))
          reports.add(node.equals("down") ? Health.DOWN : Health.of(infoOf(node)));
        for (int at = 0; at < count; at++)
          nodes.noteHealth(listed.get(at), reports.get((at + shift) % count));
        nodes.choose();
      }
      assertEquals(
          expected, String.join("", reports.stream().map(it -> verdict(nodes, it)).toList()));
    }
  }

  static String idOf(String digit) {
    return digit.repeat(32);
  }

  static String infoOf(String node) {
    if (node.equals("redis")) return "redis_version:7.2.0\r\n";
    String head = "server_name:seqsvr\r\n";
    if (node.equals("nameless")) return head;
    if (node.equals("starting")) return head + "seqsvr_ready:0\r\n";
    String[] parts = node.replaceAll("\\w", idOf("$0")).split("[/;]", 4);
    List<String> names = List.of("cluster", "founding", "former_clusters", "linked_sets");
    var info = new StringBuilder(head + "seqsvr_ready:1\r\n");
    for (int at = 0; at < parts.length; at++)
      info.append("seqsvr_" + names.get(at) + ":" + parts[at] + "\r\n");
    return info.toString();
  }

  private static String verdict(Nodes nodes, Health report) {
    if (!report.isConclusive()) return "-";
    try {
      nodes.requireAccepted(nodes.current(), report);
      return "y";
    } catch (Errors.WrongCluster refusal) {
      return "n";
    }
  }
}
