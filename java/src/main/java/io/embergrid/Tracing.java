package io.embergrid;

import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanContext;

/** Finds the current OpenTelemetry span, if the application has the API of OpenTelemetry. The SDK does not depend on it. */
final class Tracing {
    private static final boolean HAS_API = hasApi();

    private Tracing() {}

    /** The W3C {@code traceparent} of this thread's current span; null if there is none, or it is not sampled. */
    static String currentTraceparent() {
        return HAS_API ? Api.currentTraceparent() : null;
    }

    private static boolean hasApi() {
        try {
            Class.forName("io.opentelemetry.api.trace.Span", false, Tracing.class.getClassLoader());
            return true;
        } catch (ClassNotFoundException | LinkageError _) {
            return false;
        }
    }

    /** A class of its own, so that the JVM links against OpenTelemetry only if that is present. */
    private static final class Api {
        static String currentTraceparent() {
            SpanContext context = Span.current().getSpanContext();
            return context.isSampled() ? "00-" + context.getTraceId() + "-" + context.getSpanId() + "-01" : null;
        }
    }
}
