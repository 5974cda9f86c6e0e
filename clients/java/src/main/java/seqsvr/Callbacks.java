package seqsvr;

import static java.lang.System.Logger.Level.DEBUG;
import static java.lang.System.Logger.Level.WARNING;
import static seqsvr.SeqClient.LOG;

import java.io.IOException;
import java.lang.invoke.SerializedLambda;
import java.lang.reflect.Method;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import seqsvr.ClassFile.Call;

/**
 * Rejects a callback that only starts its work, such as {@code seq -> saveAsync(seq)}.
 *
 * <p>Java accepts that lambda for a void interface and drops the future, so there is no result to
 * check. An overload for futures would make {@code seq -> save(seq)} ambiguous. This class
 * therefore looks at the calls in the lambda's class file, once for each lambda. It accepts a
 * callback that it cannot read, and only warns if any other call may have done the work.
 */
final class Callbacks {
  private static final Set<String> FUTURES =
      Set.of("java.util.concurrent.Future", "java.util.concurrent.CompletionStage");

  /** A dropped value of these types never runs. */
  private static final Set<String> LAZY =
      Set.of(
          "java.util.stream.BaseStream",
          "java.util.concurrent.Flow$Publisher",
          "org.reactivestreams.Publisher");

  private static final String ASYNC = "org.springframework.scheduling.annotation.Async";
  private static final String BUILDERS = "<init>|set[A-Z].*";
  private static final String VALUE_CLASSES = "java\\.lang\\.(String|Long|Integer)";

  private static final String DOUBT =
      "a store does not wait for {0}.{1}(); if that call saves the record, readers can miss it";

  /** The call that each class of callback does not wait for. It is null before the first check. */
  private static final ClassValue<AtomicReference<Optional<Call>>> UNAWAITED =
      new ClassValue<>() {
        @Override
        protected AtomicReference<Optional<Call>> computeValue(Class<?> type) {
          return new AtomicReference<>();
        }
      };

  private Callbacks() {}

  static void requireBlocking(Object callback) {
    if (!Objects.requireNonNull(callback, "the callback must not be null").getClass().isSynthetic())
      return;
    var unawaited = UNAWAITED.get(callback.getClass());
    if (unawaited.get() == null) unawaited.set(findUnawaited(callback));
    if (unawaited.get().isEmpty()) return;
    Call call = unawaited.get().get();
    throw Errors.invalid(
        "a callback must finish its work before it returns, but it does not wait for %s.%s(); add join(), get() or block()"
            .formatted(call.owner().getSimpleName(), call.name()));
  }

  private static Optional<Call> findUnawaited(Object callback) {
    try {
      List<Call> calls = callsOf(callback);
      for (Call call : calls) {
        if (call.isDropped() && isA(call.result(), LAZY) && !call.name().equals("subscribeWith"))
          return Optional.of(call);
        // A reader may hand its range to a device's own queue, since reading later misses nothing.
        if (!(callback instanceof SeqClient.Store)) continue;
        boolean isUnawaited = (call.isDropped() && isPending(call)) || isHandOff(call);
        if (isUnawaited && onlyStartWork(calls.stream().filter(other -> other != call).toList()))
          return Optional.of(call);
        if (isUnawaited) LOG.log(WARNING, DOUBT, call.owner().getSimpleName(), call.name());
      }
    } catch (IOException | ReflectiveOperationException | RuntimeException | LinkageError error) {
      LOG.log(DEBUG, "cannot check whether " + callback + " waits for its work", error);
    }
    return Optional.empty();
  }

  private static List<Call> callsOf(Object callback)
      throws IOException, ReflectiveOperationException {
    Method describe = callback.getClass().getDeclaredMethod("writeReplace");
    describe.setAccessible(true);
    var lambda = (SerializedLambda) describe.invoke(callback);
    Call target =
        Call.of(
            callback.getClass().getClassLoader(),
            lambda.getImplClass(),
            lambda.getImplMethodName(),
            lambda.getImplMethodSignature(),
            true);
    boolean isMethodReference = !target.name().startsWith("lambda$");
    return isMethodReference ? List.of(target) : ClassFile.callsIn(target);
  }

  /** Returns whether a call returns a future, and does no work of its own before that. */
  private static boolean isPending(Call call) throws IOException, ClassNotFoundException {
    if (!isA(call.result(), FUTURES) || call.name().startsWith("completed")) return false;
    if (call.owner().getName().startsWith("java.") || isHandOff(call)) return true;
    // The method may store on the caller's thread, and return the future of a notification.
    return ClassFile.callsIn(call).stream().allMatch(Callbacks::isPreparation);
  }

  private static boolean onlyStartWork(List<Call> calls)
      throws IOException, ClassNotFoundException {
    for (Call call : calls) {
      boolean isFuture = isA(call.result(), FUTURES);
      if (!(isFuture ? isPending(call) : isPreparation(call) || isFactory(call))) return false;
    }
    return true;
  }

  /** Returns whether a method only constructs its result, as {@code toEntity(seq)} does. */
  private static boolean isFactory(Call call) throws IOException, ClassNotFoundException {
    if (call.isDropped() || call.owner().getName().startsWith("java.")) return false;
    boolean constructsResult = false;
    for (Call inner : ClassFile.callsIn(call)) {
      boolean buildsResult = inner.owner() == call.result() && inner.name().matches(BUILDERS);
      if (!buildsResult && !inner.owner().getName().matches(VALUE_CLASSES)) return false;
      constructsResult |= buildsResult && inner.name().equals("<init>");
    }
    return constructsResult;
  }

  /** Returns whether the call passes its work to another thread, whatever it returns. */
  private static boolean isHandOff(Call call) {
    if (Executor.class.isAssignableFrom(call.owner())) return call.name().equals("execute");
    if (call.owner() == Thread.class) return call.name().startsWith("start");
    return Stream.of(call.owner().getDeclaredMethods())
        .filter(method -> method.getName().equals(call.name()))
        .filter(method -> List.of(method.getParameterTypes()).equals(call.type().parameterList()))
        .flatMap(
            method ->
                Stream.concat(
                    Stream.of(method.getAnnotations()), Stream.of(call.owner().getAnnotations())))
        .anyMatch(annotation -> annotation.annotationType().getName().equals(ASYNC));
  }

  /** Returns whether a call only builds an argument or logs, and neither stores nor waits. */
  private static boolean isPreparation(Call call) {
    if (call.name().startsWith("completed")) return false;
    if (call.name().matches("<init>|requireNonNull|delayedExecutor") || isDeferred(call.result()))
      return true;
    String owner = call.owner().getName();
    if (owner.matches(VALUE_CLASSES + "|java\\.io\\.PrintStream|.*Logger")) return true;
    if (owner.equals("java.util.List") && call.name().equals("get")) return true;
    if (isDeferred(call.owner()) || owner.matches("java\\.(sql|util\\.concurrent)\\..*"))
      return false;
    return call.type().parameterCount() == 0 && call.result() != void.class && !call.isDropped();
  }

  private static boolean isDeferred(Class<?> type) {
    return isA(type, FUTURES) || isA(type, LAZY);
  }

  /** Compares names, because Reactor need not be present. */
  private static boolean isA(Class<?> type, Set<String> names) {
    if (type == null) return false;
    return names.contains(type.getName())
        || isA(type.getSuperclass(), names)
        || Stream.of(type.getInterfaces()).anyMatch(parent -> isA(parent, names));
  }
}
