package io.embergrid;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/**
 * The description of an open map. A node converts keys and takes events in any order, so it would not refuse what a stale description
 * has encoded. So a sender revalidates the description when it has expired, and when a reply contradicts it.
 */
final class DescriptionCache {
    static final long LIFETIME = TimeUnit.SECONDS.toNanos(1);

    /** {@code expiry} is in the time of {@link System#nanoTime}. */
    private record Entry(MapDescription description, long expiry) {}

    private final MapDescription opened;
    private volatile Entry latest;

    DescriptionCache(MapDescription opened) {
        this.opened = opened;
        this.latest = new Entry(opened, System.nanoTime() + LIFETIME);
    }

    /** The description with which keys and rows are encoded. It never changes. */
    MapDescription opened() {
        return opened;
    }

    MapDescription latest() {
        return latest.description();
    }

    void expire() {
        latest = new Entry(latest(), System.nanoTime());
    }

    /** Asks a node if the description has expired, in one attempt. Throws if keys and rows no longer have their encoding. */
    void revalidate(Transport transport, Duration timeout) {
        long now = System.nanoTime();
        if (now - latest.expiry() >= 0) {
            try (var response = transport.send(new Transport.Request("GET", opened.path(), Map.of(), new byte[0]), timeout)) {
                latest = new Entry(MapDescription.read(response.json()), now + LIFETIME);
            }
        }
        opened.checkEncoding(latest());
    }
}
