package seqsvr;

import static org.springframework.transaction.support.TransactionSynchronizationManager.getResourceMap;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isActualTransactionActive;
import static org.springframework.transaction.support.TransactionSynchronizationManager.isSynchronizationActive;

import java.lang.StackWalker.StackFrame;
import java.lang.reflect.Method;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import javax.sql.DataSource;

/**
 * Reads the state of this thread's Spring transaction. Spring reports a finished transaction as
 * active while its hooks run, so only the call stack shows a hook.
 */
final class Spring {
  private static final String SUPPORT = "org.springframework.transaction.support.";
  private static final String HOOKS = SUPPORT + "TransactionSynchronizationUtils";

  /** The classes between a call of a TransactionTemplate and its hooks. */
  private static final Set<String> TEMPLATE =
      Set.of(
          HOOKS,
          SUPPORT + "AbstractPlatformTransactionManager",
          SUPPORT + "TransactionTemplate",
          SUPPORT + "TransactionOperations");

  /** The classes that call the application's hooks and transactions. */
  private static final Set<String> CALLERS =
      Set.of(
          HOOKS,
          SUPPORT + "TransactionTemplate",
          "org.springframework.transaction.interceptor.TransactionAspectSupport",
          Scope.class.getName());

  private static final Set<String> SESSION_HOLDERS = Set.of("EntityManagerHolder", "SessionHolder");

  private static final boolean IS_PRESENT = isPresent();

  private Spring() {}

  static boolean isInTransaction() {
    if (!IS_PRESENT) return false;
    // A transactional call in a listener clears Spring's flag, but the connection stays bound.
    return isActualTransactionActive() || (!isSynchronizationActive() && databaseCount() > 0);
  }

  /** Returns whether a test runs in a transaction that Spring will roll back. */
  static boolean isInTestTransaction() {
    if (!isInTransaction()) return false;
    try {
      Class<?> test = Class.forName("org.springframework.test.context.transaction.TestTransaction");
      return (boolean) test.getMethod("isActive").invoke(null);
    } catch (ReflectiveOperationException absent) {
      return false;
    }
  }

  /** Returns whether this thread has a session of JPA or Hibernate, as with open-in-view. */
  static boolean hasSession() {
    return sessionHolders().findAny().isPresent();
  }

  /** Returns whether a hook or listener runs in a JPA session whose transaction has ended. */
  static boolean isInFinishedSession() {
    return sessionHolders().anyMatch(it -> !isJoined(it))
        && callers().stream().anyMatch(it -> it.startsWith("invokeAfterCom"));
  }

  private static Stream<Object> sessionHolders() {
    if (!IS_PRESENT) return Stream.empty();
    return getResourceMap().values().stream()
        .filter(it -> SESSION_HOLDERS.contains(it.getClass().getSimpleName()));
  }

  /** It uses reflection, because JPA is no dependency of this library. */
  private static boolean isJoined(Object holder) {
    try {
      Method getter = holder.getClass().getMethod("getEntityManager");
      Method check = getter.getReturnType().getMethod("isJoinedToTransaction");
      return (boolean) check.invoke(getter.invoke(holder));
    } catch (ReflectiveOperationException closed) {
      return false;
    }
  }

  /** An outer transaction of another manager keeps its connection bound, and is counted too. */
  static long databaseCount() {
    return getResourceMap().keySet().stream().filter(DataSource.class::isInstance).count();
  }

  /** Returns whether a hook or listener runs after a transaction, and has not entered another. */
  static boolean isDirectlyInHook() {
    if (!isInTransaction()) return false;
    String hook = isSynchronizationActive() ? "invokeAfterCommit" : "invokeAfterCompletion";
    return callers().indexOf(hook) == 0;
  }

  /**
   * Returns whether the running hook returns to the innermost Transaction through a template alone.
   * Any other code on the way may still commit. A method reference leaves no frame, unlike a
   * lambda.
   */
  static boolean isTemplateTheBegin() {
    return StackWalker.getInstance()
        .walk(frames ->
            frames
                .map(StackFrame::getClassName)
                .dropWhile(it -> !it.equals(HOOKS))
                .dropWhile(TEMPLATE::contains)
                .findFirst()
                .filter(Transaction.class.getName()::equals)
                .isPresent());
  }

  static boolean isInListener() {
    return callers().contains("invokeAfterCompletion");
  }

  /** Returns the running methods of CALLERS, innermost first. */
  private static List<String> callers() {
    return StackWalker.getInstance()
        .walk(frames ->
            frames
                .filter(it -> CALLERS.contains(it.getClassName()))
                .map(StackFrame::getMethodName)
                .toList());
  }

  private static boolean isPresent() {
    try {
      Class.forName(HOOKS);
      return true;
    } catch (ClassNotFoundException absent) {
      return false;
    }
  }
}
