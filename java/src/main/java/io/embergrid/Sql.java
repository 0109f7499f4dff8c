package io.embergrid;

import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/**
 * A statement, a condition or an update, with the values of its placeholders. A value is never read as SQL. Immutable: each method
 * returns a copy.
 *
 * <pre>{@code
 * Sql large = Sql.of("amount > :min AND country IN (:countries)").bind("min", 100).bind("countries", List.of("DE", "FR"));
 * long count = payments.count(large);
 * }</pre>
 */
public final class Sql {
    private final String text;
    /** Sorted by name, so that equal updates make equal requests. */
    private final Map<String, JsonNode> parameters;
    private final Map<String, JsonNode> lookups;

    private Sql(String text, Map<String, JsonNode> parameters, Map<String, JsonNode> lookups) {
        this.text = text;
        this.parameters = parameters;
        this.lookups = lookups;
    }

    /**
     * Creates SQL with no parameters bound yet.
     *
     * @param text SQL with placeholders such as {@code :min}
     * @return the SQL
     */
    public static Sql of(String text) {
        return new Sql(Objects.requireNonNull(text, "text"), Map.of(), Map.of());
    }

    /**
     * Gives the placeholder {@code :name} its value, which is copied.
     *
     * @param name the name, without the colon
     * @param value null, a boolean, a number, a string, a {@code UUID} or a {@code byte[]}; an {@code Instant}, {@code OffsetDateTime}
     *     or {@code ZonedDateTime}; a {@code Duration} for an interval; an {@code Optional} of these; or a collection or an array of
     *     these, which is a list in {@code IN (:name)} and a vector elsewhere
     * @return the new SQL
     * @throws EmbergridException {@link ErrorClass#INVALID} for a value of another type, or out of range
     */
    public Sql bind(String name, Object value) {
        return new Sql(text, with(parameters, name, ParameterEncoder.encode(name, value)), lookups);
    }

    /**
     * Adds a lookup to a statement: the node reads a row, and each of its columns becomes the parameter {@code NAME_COLUMN}.
     *
     * <pre>{@code
     * Sql sameCountry = Sql.of("SELECT id FROM payments WHERE country = :user_country").lookup("user", "users", Key.of(17));
     * }</pre>
     *
     * <p>With {@code MAP.ENTITY} in place of the map, as in {@code lookup("user", "clicks.user", Key.of("ann"))}, the node reads the
     * windows of that entity as of now, and each feature becomes a parameter.
     *
     * @param name the prefix of the parameters
     * @param map the map of the row, or {@code MAP.ENTITY} for windows
     * @param key its key, or the entity
     * @return the new SQL, which only {@link EmbergridClient} takes
     */
    public Sql lookup(String name, String map, Key key) {
        ObjectNode lookup = Json.object().put("map", Objects.requireNonNull(map, "map")).set("key", key.members());
        return new Sql(text, parameters, with(lookups, name, lookup));
    }

    /** {@return the text, without the values} */
    @Override
    public String toString() {
        return text;
    }

    byte[] statementBody() {
        return Json.write(Map.of("statement", text, "parameters", parameters, "lookups", lookups));
    }

    /** The query parameters of a condition. */
    Map<String, String> conditionQuery() {
        return new TreeMap<>(Map.of("where", text, "parameters", parametersJson()));
    }

    /** The members of an update's body, without braces. */
    String updateMembers() {
        return "\"update\":" + json(text) + ",\"parameters\":" + parametersJson();
    }

    private String parametersJson() {
        if (!lookups.isEmpty()) {
            throw EmbergridException.invalid("only a statement takes lookups", "get the row, and bind its values");
        }
        return json(parameters);
    }

    private static String json(Object value) {
        return new String(Json.write(value), StandardCharsets.UTF_8);
    }

    private static Map<String, JsonNode> with(Map<String, JsonNode> entries, String name, JsonNode value) {
        Map<String, JsonNode> changed = new TreeMap<>(entries);
        changed.put(Objects.requireNonNull(name, "name"), value);
        return changed;
    }
}
