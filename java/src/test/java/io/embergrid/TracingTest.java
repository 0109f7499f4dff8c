package io.embergrid;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.api.trace.TraceFlags;
import io.opentelemetry.api.trace.TraceState;
import io.opentelemetry.context.Scope;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;

/** The current OpenTelemetry span in the requests of writes. The suite `contract` runs the SDK without OpenTelemetry. */
class TracingTest extends ProxiedTest {
    private static final String TRACE = "4bf92f3577b34da6a3ce929d0e0e4736";
    private static final String SPAN = "00f067aa0ba902b7";
    private static final String TRACEPARENT = "00-" + TRACE + "-" + SPAN + "-01";

    private static Scope enterSpan(TraceFlags flags) {
        return Span.wrap(SpanContext.create(TRACE, SPAN, flags, TraceState.getDefault())).makeCurrent();
    }

    private List<Proxy.Request> tracedRequests() {
        return proxy.requests().stream().filter(request -> request.headers().containsKey("traceparent")).toList();
    }

    @Test
    void onlyWritesInASampledSpanAreTraced() {
        GridMap map = proxied();
        map.put(ONE, new Counter(1));
        try (Scope _ = enterSpan(TraceFlags.getDefault())) {
            map.put(ONE, new Counter(2));
        }
        try (Scope _ = enterSpan(TraceFlags.getSampled())) {
            map.get(ONE);
            assertEquals(List.of(), tracedRequests());
            map.put(ONE, new Counter(3));
        }

        assertEquals(List.of(TRACEPARENT), tracedRequests().stream().map(request -> request.headers().get("traceparent")).distinct().toList());
        assertEquals(3, stored(ONE));
    }

    @Test
    void aTracedWriteSharesNoRequestWithOthers() {
        AsyncGridMap map = proxied().async();
        CompletableFuture<Void> release = proxy.hold();
        List<CompletableFuture<?>> puts = new ArrayList<>();
        for (int key = 0; key < 20; key++) {
            try (Scope _ = enterSpan(key == 10 ? TraceFlags.getSampled() : TraceFlags.getDefault())) {
                puts.add(map.put(Key.of(key), new Counter(key)));
            }
        }
        release.complete(null);
        puts.forEach(CompletableFuture::join);

        assertEquals(List.of(1), tracedRequests().stream().map(Proxy.Request::rows).distinct().toList());
    }
}
