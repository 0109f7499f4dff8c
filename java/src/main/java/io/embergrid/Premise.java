package io.embergrid;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.Objects;

/**
 * What a command assumes about its map.
 *
 * @param order the order of events by which a put was sorted and queued; null if the map had none, or it is no put
 */
record Premise(DescriptionCache map, boolean isPut, EventOrder order) {
    /** Throws if the premise no longer holds. */
    void check(Call call, Transport transport, Duration timeout) {
        map.revalidate(transport, timeout);
        if (needsOrder(call) && !Objects.equals(order, map.latest().eventOrder())) {
            throw EmbergridException.invalid(
                    "the rolling features of the map `" + map.opened().name() + "` have changed, and this put was not ordered for them",
                    "repeat the call: the client now knows them");
        }
    }

    /**
     * Throws a transient error if a reply, or the operation's answer in it, contradicts the premise. The next attempt then finds out
     * why. A node returns a key as it has understood it, and counts late rows only in a map with rolling features.
     */
    void checkReply(Operation operation, JsonNode reply, JsonNode answer) {
        Key key = operation.key();
        boolean isConverted = key != null && answer.has("key") && answer.get("key").isIntegralNumber() != (key.type() == Key.Type.I64);
        if (isConverted || order == null && reply.has("late") && needsOrder(operation.call())) {
            map.expire();
            throw new EmbergridException(ErrorClass.UNAVAILABLE, "the map `" + map.opened().name() + "` has changed", null);
        }
    }

    private boolean needsOrder(Call call) {
        return isPut && (call.isAsync() || call.operations().size() > 1);
    }
}
