package io.embergrid;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * Self-clocking batches: each route has one request in flight, and the calls that arrive meanwhile share the next one. A call on an
 * idle route is sent at once. Requests run on a pool of threads that never run the application's callbacks.
 */
final class Batcher {
    private static final int THREADS = 64;
    /** The age from which a request is stalled. It may wait for a failover, which the calls behind it need not do. */
    private static final long STALL = TimeUnit.MILLISECONDS.toNanos(250);
    /** The limit with stalled requests, which leaves threads for other routes. */
    private static final int MAX_REQUESTS = 16;
    /** A node takes a request with more rows for a bulk call, and lets other requests go first. */
    private static final int MAX_SHARED_ROWS = 999;

    /** The permission to have a request in flight. */
    private static final class Slot {
        long since = System.nanoTime();
    }

    /** The waiting operations and the slots of one route. */
    private static final class Lane {
        final Route route;
        final Deque<Operation> waiting = new ArrayDeque<>();
        final List<Slot> slots = new ArrayList<>();

        Lane(Route route) {
            this.route = route;
        }

        boolean needsSlot() {
            if (waiting.isEmpty() || slots.size() >= MAX_REQUESTS) {
                return false;
            }
            long now = System.nanoTime();
            for (Slot slot : slots) {
                if (now - slot.since < STALL) {
                    return false;
                }
            }
            return true;
        }
    }

    private final Sender sender;
    private final ThreadPoolExecutor threads;
    private final Map<Route, Lane> lanes = new HashMap<>();

    Batcher(Sender sender) {
        this.sender = sender;
        // A task after `close` is discarded: its calls have been abandoned.
        this.threads = new ThreadPoolExecutor(THREADS, THREADS, 10, TimeUnit.SECONDS, new LinkedBlockingQueue<>(),
                new DaemonThreads("sender"), new ThreadPoolExecutor.DiscardPolicy());
        threads.allowCoreThreadTimeOut(true);
    }

    void submit(Call call) {
        // A request has only one `traceparent`, which would put the writes of other calls into the same trace.
        if (!call.command().isShareable() || call.traceparent() != null) {
            threads.execute(() -> sendAlone(call));
            return;
        }
        synchronized (this) {
            Lane lane = lanes.computeIfAbsent(call.route(), Lane::new);
            lane.waiting.addAll(call.operations());
            addSlotIfNeeded(lane);
        }
    }

    /** Sends the calls that wait behind stalled requests. */
    synchronized void bypassStalls() {
        for (Lane lane : lanes.values()) {
            lane.waiting.removeIf(Operation::isSettled);
            addSlotIfNeeded(lane);
        }
    }

    void close() {
        threads.shutdownNow();
    }

    /** Sends the requests of one call in sequence, which keeps the order of its events. */
    private void sendAlone(Call call) {
        Deque<Operation> rest = new ArrayDeque<>(call.operations());
        while (!rest.isEmpty() && !call.isDone()) {
            sender.send(call.route(), takeRequest(call.route(), rest, rest.size()));
            call.restartTimeout();
        }
    }

    private void addSlotIfNeeded(Lane lane) {
        if (lane.needsSlot()) {
            var slot = new Slot();
            lane.slots.add(slot);
            threads.execute(() -> drain(lane, slot));
        }
    }

    private void drain(Lane lane, Slot slot) {
        for (List<Operation> request = next(lane, slot); !request.isEmpty(); request = next(lane, slot)) {
            sender.send(lane.route, request);
            if (!threads.getQueue().isEmpty()) {
                // Busy routes take turns with those that wait for a thread.
                threads.execute(() -> drain(lane, slot));
                return;
            }
        }
    }

    /** The operations of a slot's next request. If there are none, the slot is given up. */
    private synchronized List<Operation> next(Lane lane, Slot slot) {
        lane.slots.remove(slot);
        if (lane.needsSlot()) {
            List<Operation> request = takeRequest(lane.route, lane.waiting, MAX_SHARED_ROWS);
            slot.since = System.nanoTime();
            lane.slots.add(slot);
            return request;
        }
        if (lane.slots.isEmpty()) {
            lanes.remove(lane.route);
        }
        return List.of();
    }

    private static List<Operation> takeRequest(Route route, Deque<Operation> queue, int maxRows) {
        List<Operation> request = new ArrayList<>();
        long bytes = 0;
        while (!queue.isEmpty() && request.size() < maxRows && route.fits(request.size() + 1, bytes + queue.element().json().length)) {
            bytes += queue.element().json().length;
            request.add(queue.remove());
        }
        return request;
    }
}
