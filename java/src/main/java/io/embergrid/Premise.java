package io.embergrid;

import java.util.Objects;
import java.util.Optional;

/**
 * What a command assumes about its map.
 *
 * @param opened the description by which its keys and rows were encoded
 * @param order the order of events by which a put was sorted and queued; null if the map had none, or it is no put
 */
record Premise(DescriptionCache cache, MapDescription opened, boolean isPut, EventOrder order) {
    /** The reason why a call cannot be sent to the map as it is now. */
    Optional<EmbergridException> violation(Call call, MapDescription map) {
        boolean needsOrder = isPut && (call.isAsync() || call.operations().size() > 1);
        if (!opened.hasEncodingOf(map)) {
            return Optional.of(EmbergridException.invalid(
                    "the map `" + map.name() + "` was created again with another key or kind", "open it again with `EmbergridClient.map`"));
        } else if (needsOrder && !Objects.equals(order, map.eventOrder())) {
            return Optional.of(EmbergridException.invalid(
                    "the rolling features of the map `" + map.name() + "` have changed, and this put was not ordered for them",
                    "repeat the call: the client now knows them"));
        }
        return Optional.empty();
    }
}
