package io.embergrid;

import java.util.List;
import java.util.Optional;
import java.util.OptionalDouble;
import tools.jackson.databind.JsonNode;

/**
 * The result of a write: the row's version, scores and decisions.
 *
 * <pre>{@code
 * Put put = payments.put(Key.of(17), payment);
 * if (!put.decision("decision").equals(Optional.of("approve"))) {
 *     System.out.println("stopped by " + put.decision("rule") + " at " + put.score("fraud"));
 * }
 * }</pre>
 */
public final class Put {
    private final MapDescription map;
    private final JsonNode answer;

    Put(MapDescription map, JsonNode answer) {
        this.map = map;
        this.answer = answer;
    }

    /** {@return the new version of the row} */
    public long version() {
        return answer.path("version").asLong();
    }

    /**
     * A numeric score.
     *
     * @param column the name of a score column
     * @return its value; empty if the write did not get this score, in which case {@link #unscored} may give the reason
     * @throws EmbergridException if the map has no such score column, or the score is not a number
     */
    public OptionalDouble score(String column) {
        return score(column, Double.class).map(OptionalDouble::of).orElse(OptionalDouble.empty());
    }

    /**
     * A score of any type, such as a label or an embedding.
     *
     * @param <T> the type
     * @param column the name of a score column
     * @param type the type of its value, such as {@code String.class} or {@code float[].class}
     * @return its value; empty if the write did not get this score, in which case {@link #unscored} may give the reason
     * @throws EmbergridException if the map has no such score column, or the score does not fit the type
     */
    public <T> Optional<T> score(String column, Class<T> type) {
        return value(column).map(value -> map.mapper().convert(value, type, "the score `" + column + "`"));
    }

    /**
     * The outcome of a binding's {@code [decision]}, or the rule that has decided.
     *
     * @param column the name of the decision's {@code column} or {@code rule_column}
     * @return its value; empty for a row that was loaded as history. The rule is also empty without the grant {@code read}
     * @throws EmbergridException if the map has no such score column
     */
    public Optional<String> decision(String column) {
        return score(column, String.class);
    }

    private Optional<JsonNode> value(String column) {
        for (JsonNode score : answer.path("scores")) {
            if (score.path("values").hasNonNull(column)) {
                return Optional.of(score.path("values").get(column));
            }
        }
        JsonNode decision = answer.path("decisions").get(column);
        // The reply may name a column that is newer than the description.
        if (decision == null && !map.scoreColumns().contains(column) && unscored().stream().noneMatch(it -> it.columns().contains(column))) {
            throw EmbergridException.invalid("the map `" + map.name() + "` has no score column `" + column + "`",
                    map.scoreColumns().isEmpty() ? "it has none" : "it has `" + String.join("`, `", map.scoreColumns()) + "`");
        }
        return Optional.ofNullable(decision);
    }

    /** {@return the model versions that computed the scores} */
    public List<Lineage> lineage() {
        return Json.list(answer.path("scores"), Lineage::read);
    }

    /** {@return the reasons for null scores} */
    public List<Unscored> unscored() {
        return Json.list(answer.path("unscored"), Unscored::read);
    }

    /** {@return whether the row came too late to get rolling features, and has nulls for them} */
    public boolean tooLate() {
        return answer.path("too_late").asBoolean();
    }

    /** {@return whether the event was stored already: it keeps its features, scores and decisions, and is not counted again} */
    public boolean overwrote() {
        return answer.path("overwrote").asBoolean();
    }

    /** {@return whether the update is not applied yet, but queued until its row has been recalled from the map's archive} */
    public boolean queued() {
        return answer.path("queued").asBoolean();
    }

    /** {@return whether a read from another entity or map failed, so that its context columns are null} */
    public boolean missed() {
        return answer.path("missed").asBoolean();
    }

    /**
     * {@return the corrected columns whose old values were already counted in a window} The list is empty without the grant
     * {@code read}.
     */
    public List<String> uncounted() {
        return Json.list(answer.path("uncounted"), JsonNode::asString);
    }

    /**
     * {@return the columns that were not changed, because the write conflicts with the row's stored labels or is older than they are}
     * The list is empty without the grant {@code read}.
     */
    public List<String> ignored() {
        return Json.list(answer.path("ignored"), JsonNode::asString);
    }

    @Override
    public String toString() {
        return answer.toString();
    }
}
