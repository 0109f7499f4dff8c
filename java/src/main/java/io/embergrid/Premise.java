package io.embergrid;

import java.util.Objects;

/**
 * What a command or a stream assumes about its map.
 *
 * @param opened the description by which its keys and rows are encoded
 * @param order the order of events by which a put was sorted and queued; null if the map had none, or it is no put
 */
record Premise(DescriptionCache cache, MapDescription opened, boolean isPut, EventOrder order) {
    /** Throws if the name belongs to another map now. */
    void checkIdentity(MapDescription map) {
        if (!opened.uid().equals(map.uid())) {
            throw new EmbergridException(ErrorClass.NOT_FOUND, "the map `" + map.name() + "` was created again, or another cluster answers now",
                    "check the address, and open it again with `EmbergridClient.map`");
        }
    }

    /** Throws if a call cannot be sent to the map as it is now. */
    void check(Call call, MapDescription map) {
        checkIdentity(map);
        boolean needsOrder = isPut && (call.isAsync() || call.operations().size() > 1);
        if (needsOrder && !Objects.equals(order, map.eventOrder())) {
            throw new EmbergridException(ErrorClass.OUTDATED,
                    "the rolling features of the map `" + map.name() + "` have changed, and this put was not ordered for them",
                    "repeat the call: the client now knows them");
        }
    }
}
