package io.embergrid;

/** The class of an {@link EmbergridException}. All but {@link #CANCELLED} are classes of the HTTP API. */
public enum ErrorClass {
    /** The request is wrong, and would be rejected again. */
    INVALID,
    /** The map, the row or the processor does not exist. */
    NOT_FOUND,
    /** A condition of the write was not met. */
    CONFLICT,
    /** No primary of the partition was found before the timeout. */
    NOT_PRIMARY,
    /** A node or this client was at capacity until the timeout. */
    OVERLOADED,
    /** A node or a partition could not be reached. */
    UNAVAILABLE,
    /** No answer came before the timeout. */
    DEADLINE,
    /** The access token is missing or not valid. */
    UNAUTHENTICATED,
    /** The user lacks a grant. */
    DENIED,
    /** A fault of the node or of this client. */
    INTERNAL,
    /** The request was made for an older schema of its map, and had no effect. */
    OUTDATED,
    /** The SQL update of an archived event was accepted, and is applied when its row has been recalled. */
    QUEUED,
    /** A wait was ended by an interrupt, or by closing its subscription or its client. */
    CANCELLED;

    /** Whether another attempt may succeed. Such an answer does not prove that nothing was done. */
    boolean isTransient() {
        return isUnreachable() || this == OVERLOADED || this == DEADLINE;
    }

    /** Whether another node may do better. */
    boolean isUnreachable() {
        return this == UNAVAILABLE || this == NOT_PRIMARY;
    }

    /** The class of this name. A proxy's answer has none and a newer node's may be unknown: then the HTTP status decides. */
    static ErrorClass of(String name, int status) {
        for (ErrorClass known : values()) {
            if (known.name().equalsIgnoreCase(name)) {
                return known;
            }
        }
        return switch (status) {
            case 400, 413, 414, 431 -> INVALID;
            case 401 -> UNAUTHENTICATED;
            case 403 -> DENIED;
            case 404 -> NOT_FOUND;
            case 409 -> CONFLICT;
            case 429 -> OVERLOADED;
            case 502, 503 -> UNAVAILABLE;
            case 408, 504 -> DEADLINE;
            default -> INTERNAL;
        };
    }
}
