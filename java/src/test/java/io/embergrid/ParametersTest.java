package io.embergrid;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDateTime;
import java.time.ZoneOffset;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** The values of placeholders. */
class ParametersTest {
    private static final String HOSTILE = "O'Hara' OR 'a&b=\"' <> ':name";
    private static final Instant NOON = Instant.parse("2024-01-31T12:00:00Z");
    private static final Key ONE = Key.of(1);

    record Id(long id) {}

    private final EmbergridClient grid = Node.shared().connect();
    private final GridMap people = grid.map(Node.shared().createMap("""
            key = { name = "id", type = "i64" }
            columns = [{ name = "name", type = "str" }, { name = "seen", type = "timestamp" }]
            """));

    ParametersTest() {
        people.putAll(Map.of(ONE, Map.of("name", "Ann", "seen", NOON), Key.of(2), Map.of("name", "Bob", "seen", NOON)));
    }

    @AfterEach
    void close() {
        grid.close();
    }

    private static String json(Object value) {
        return ParameterEncoder.encode("x", value).toString();
    }

    @Test
    void eachTypeHasItsForm() {
        assertEquals("{\"timestamp\":\"2024-01-31T12:00:00Z\"}", json(NOON.plusNanos(1).atOffset(ZoneOffset.ofHours(2))));
        assertEquals("{\"interval_ms\":60000}", json(Duration.ofMinutes(1)));
        assertEquals("{\"bytes\":\"AP8=\"}", json(new byte[] {0, -1}));
        assertEquals("[0.5,1.0,{\"float\":\"-Infinity\"}]", json(new float[] {0.5f, 1, Float.NEGATIVE_INFINITY}));
        assertEquals("[\"DE\",\"FR\",\"US\"]", json(Set.of("US", "DE", "FR")));
        assertEquals("[null,7,2.5]", json(List.of(Optional.empty(), new BigDecimal("7"), new BigDecimal("2.50"))));
        for (Object wrong : List.of(LocalDateTime.MIN, List.of(List.of(1)), Map.of(), BigInteger.ONE.shiftLeft(63))) {
            Wait.forError(ErrorClass.INVALID, () -> json(wrong));
        }
    }

    @Test
    void aValueWithAQuoteIsOnlyAValue() {
        Sql named = Sql.of("name = :name").bind("name", HOSTILE);
        assertEquals(0, people.count(named));
        try (Subscription events = people.subscribe(SubscribeOptions.defaults().where(named).noSnapshot())) {
            people.executeOnKeys(Set.of(Key.of(2)), Sql.of("SET name = :name").bind("name", "'"));
            assertEquals(HOSTILE, people.executeOnKey(ONE, Sql.of("SET name = :name").bind("name", HOSTILE)).get("name", String.class));
            assertEquals(ONE, Stream.generate(events::next).flatMap(event -> event.key().stream()).findFirst().orElseThrow());
        }
        assertEquals(List.of(ONE), people.async().query(named, 10).join().stream().map(Row::key).toList());
        Sql select = Sql.of("SELECT id FROM " + people.name() + " WHERE name = :name").bind("name", HOSTILE);
        assertEquals(new SqlResult<>(List.of(new Id(1)), List.of()), grid.sqlResult(select, Id.class));
    }

    @Test
    void timesAndListsMeanWhatTheirLiteralsMean() {
        Sql later = Sql.of("SET seen = seen + :delay").bind("delay", Duration.ofHours(1));
        assertEquals(NOON.plusSeconds(3_600), people.executeOnKey(ONE, later).get("seen", Instant.class));
        assertEquals(1, people.count(Sql.of("seen > :at").bind("at", NOON)));
        assertEquals(1, people.count(Sql.of("id IN (:ids)").bind("ids", new long[] {2, 3})));
        assertEquals(0, people.count(Sql.of("id IN (:ids)").bind("ids", List.of())));
    }

    @Test
    void aLookupGivesAStatementTheColumnsOfARow() {
        Sql others = Sql.of("SELECT id FROM " + people.name() + " WHERE name <> :me_name").lookup("me", people.name(), ONE);
        assertEquals(List.of(new Id(2)), grid.sqlAsync(others, Id.class).join());
        Wait.forError(ErrorClass.INVALID, () -> people.count(Sql.of("name = :me_name").lookup("me", people.name(), ONE)));
    }

    @Test
    void aMissingParameterIsNamed() {
        EmbergridException error = Wait.forError(ErrorClass.INVALID, () -> people.count(Sql.of("name = :whom").bind("who", "Ann")));
        assertTrue(error.getMessage().contains("whom"), error.getMessage());
    }
}
