package io.embergrid;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;

/** A {@link Command} in progress. It is done when all its operations are settled. */
final class Call {
    private final Command<?> command;
    private final boolean isAsync;
    private final Duration timeout;
    private final Consumer<Call> onDone;
    private final AtomicInteger unsettled;
    private final String traceparent;
    /** In the time of {@link System#nanoTime}. */
    private volatile long deadline;

    /** {@code onDone} runs on the thread that settles the last operation. The caller's thread creates the call, because it has the span. */
    Call(Command<?> command, boolean isAsync, Duration timeout, Consumer<Call> onDone) {
        this.command = command;
        this.isAsync = isAsync;
        this.timeout = timeout;
        this.onDone = onDone;
        this.unsettled = new AtomicInteger(command.operations().size());
        this.traceparent = command.route().isWrite() ? Tracing.currentTraceparent() : null;
        restartTimeout();
        operations().forEach(operation -> operation.attach(this));
    }

    Command<?> command() {
        return command;
    }

    Route route() {
        return command.route();
    }

    List<Operation> operations() {
        return command.operations();
    }

    /** The sampled span in which a write was made, or null. */
    String traceparent() {
        return traceparent;
    }

    boolean isAsync() {
        return isAsync;
    }

    boolean isDone() {
        return unsettled.get() == 0;
    }

    long nanosLeft() {
        return deadline - System.nanoTime();
    }

    /** A batch has the whole timeout for each of its requests. */
    void restartTimeout() {
        deadline = System.nanoTime() + timeout.toNanos();
    }

    void operationSettled() {
        if (unsettled.decrementAndGet() == 0) {
            onDone.accept(this);
        }
    }

    /** Ends a batch without rows, which has no operation to do so. */
    void finishEmpty() {
        onDone.accept(this);
    }

    /** Gives up the operations that are not settled. */
    void abandon(EmbergridException reason) {
        operations().forEach(operation -> operation.abandon(reason));
    }

    void expire() {
        var error = new EmbergridException(ErrorClass.DEADLINE, "gave up after " + timeout.toMillis() + " ms", null);
        operations().forEach(operation -> operation.expire(error));
    }
}
