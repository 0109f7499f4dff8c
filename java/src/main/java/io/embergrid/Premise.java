package io.embergrid;

import java.util.Objects;

/**
 * What a command or a stream assumes about its map.
 *
 * @param opened the description by which its keys and rows are encoded
 * @param order the order of events by which a put was sorted and queued; null if the map had none, or it is no put
 */
record Premise(DescriptionCache cache, MapDescription opened, boolean isPut, EventOrder order) {
    /** Throws if keys and rows have another encoding in the map as it is now. */
    void checkEncoding(MapDescription map) {
        if (!opened.hasEncodingOf(map)) {
            throw EmbergridException.invalid(
                    "the map `" + map.name() + "` was created again with another key or kind", "open it again with `EmbergridClient.map`");
        }
    }

    /** Throws if a call cannot be sent to the map as it is now. */
    void check(Call call, MapDescription map) {
        checkEncoding(map);
        boolean needsOrder = isPut && (call.isAsync() || call.operations().size() > 1);
        if (needsOrder && !Objects.equals(order, map.eventOrder())) {
            throw EmbergridException.invalid(
                    "the rolling features of the map `" + map.name() + "` have changed, and this put was not ordered for them",
                    "repeat the call: the client now knows them");
        }
    }
}
