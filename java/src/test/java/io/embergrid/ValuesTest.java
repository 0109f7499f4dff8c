package io.embergrid;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.JsonProperty;
import java.math.BigDecimal;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.OffsetDateTime;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Random;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import tools.jackson.databind.PropertyNamingStrategies;
import tools.jackson.databind.SerializationFeature;
import tools.jackson.databind.json.JsonMapper;

/** Values and keys survive the way to a node and back, or are rejected. */
class ValuesTest {
    private static final Node NODE = Node.shared();
    private static final EmbergridClient GRID = NODE.connect();
    private static final Key ONE = Key.of(1);
    private static final String COLUMNS = """
            key = { name = "id", type = "i64" }
            columns = [
              { name = "flag", type = "bool", nullable = true },
              { name = "small", type = "i32", nullable = true },
              { name = "large", type = "i64", nullable = true },
              { name = "single", type = "f32", nullable = true },
              { name = "wide", type = "f64", nullable = true },
              { name = "text", type = "str", nullable = true },
              { name = "seen_at", type = "timestamp", nullable = true },
              { name = "blob", type = "bytes", nullable = true },
              { name = "vector", type = "vector<f32,3>", nullable = true },
              { name = "ids", type = "list<i64>", nullable = true },
              { name = "tags", type = "list<str>", nullable = true },
            ]""";

    record Scalars(Boolean flag, Integer small, Long large, Float single, Double wide, String text, @JsonProperty("seen_at") Instant seenAt) {}

    @AfterAll
    static void close() {
        GRID.close();
    }

    private static GridMap map(String spec) {
        return GRID.map(NODE.createMap(spec));
    }

    private static GridMap keyedBy(String type) {
        return map("key = { name = \"id\", type = \"" + type + "\" }\ncolumns = [{ name = \"n\", type = \"i64\" }]");
    }

    private static void assertRejected(String ending, Executable read) {
        String message = Wait.forError(ErrorClass.INVALID, read).getMessage();
        assertTrue(message.endsWith(ending), message);
    }

    @Test
    void scalarsKeepEveryBit() {
        List<Scalars> rows = new ArrayList<>(List.of(
                new Scalars(null, null, null, null, null, null, null),
                new Scalars(true, Integer.MAX_VALUE, Long.MAX_VALUE, Float.MAX_VALUE, Double.MAX_VALUE, "NaN",
                        Instant.parse("9999-12-31T23:59:59.999Z")),
                new Scalars(false, Integer.MIN_VALUE, Long.MIN_VALUE, Float.MIN_VALUE, Double.MIN_VALUE, "", Instant.parse("0001-01-01T00:00:00Z")),
                new Scalars(true, 0, (1L << 53) + 1, Float.NaN, Double.NaN, "\"\\\n\0é😀", Instant.EPOCH),
                new Scalars(true, 0, 0L, Float.NEGATIVE_INFINITY, Double.POSITIVE_INFINITY, "null", Instant.ofEpochMilli(-1)),
                new Scalars(true, 0, 0L, -0.0f, -0.0, " ", Instant.ofEpochMilli(1)),
                new Scalars(true, 0, 0L, 7.038531e-26f, 2e23, "\u2028", Instant.ofEpochMilli(1))));
        var random = new Random(47);
        for (int i = 0; i < 1_000; i++) {
            rows.add(new Scalars(true, random.nextInt(), random.nextLong(), Float.intBitsToFloat(random.nextInt()),
                    Double.longBitsToDouble(random.nextLong()), "", Instant.ofEpochMilli(random.nextLong(1L << 45))));
        }
        Map<Key, Scalars> written = new HashMap<>();
        rows.forEach(row -> written.put(Key.of(written.size()), row));
        GridMap map = map(COLUMNS);
        map.putAll(written);
        Map<Key, Row> read = map.getAll(written.keySet());
        written.forEach((key, row) -> assertEquals(row, read.get(key).as(Scalars.class)));
        for (int id = 0; id < 7; id++) {
            map.put(Key.of(id), rows.get(id), PutOptions.defaults().ifVersion(read.get(Key.of(id)).version()));
            assertEquals(rows.get(id), map.get(Key.of(id)).orElseThrow().as(Scalars.class));
        }
    }

    @Test
    void arraysAndTimesHaveTheirTypes() {
        byte[] blob = {0, -1, -5, 62, 63};
        float[] vector = {0.1f, Float.NaN, -7.038531e-26f};
        GridMap map = map(COLUMNS);
        map.put(ONE, Map.of("blob", blob, "vector", vector, "seen_at", Instant.parse("2026-01-31T12:00:00.123999Z")));
        Row row = map.get(ONE).orElseThrow();
        assertArrayEquals(blob, row.get("blob", byte[].class));
        assertArrayEquals(vector, row.get("vector", float[].class));
        assertEquals(Instant.parse("2026-01-31T12:00:00.123Z"), row.get("seen_at", Instant.class));
        assertNull(row.get("text", String.class));
    }

    @Test
    void listsAreCollectionsOrArrays() {
        record Seen(List<Long> ids, List<String> tags) {}
        GridMap map = map(COLUMNS);
        for (Seen seen : List.of(new Seen(null, List.of()), new Seen(List.of(7L, Long.MAX_VALUE), List.of("", "a,\"b")))) {
            map.put(ONE, seen);
            assertEquals(seen, map.get(ONE).orElseThrow().as(Seen.class));
            assertEquals(List.of(seen), GRID.sqlAsync("SELECT ids, tags FROM " + map.name(), Seen.class).join());
        }

        long[] ids = {(1L << 24) + 1, Long.MIN_VALUE + 1};
        map.put(ONE, Map.of("ids", ids, "tags", new String[] {"a"}));
        Row row = map.get(ONE).orElseThrow();
        assertArrayEquals(ids, row.get("ids", long[].class));
        assertArrayEquals(new String[] {"a"}, row.get("tags", String[].class));
        for (Class<?> lossy : List.of(int[].class, float[].class, double[].class)) {
            Wait.forError(ErrorClass.INVALID, () -> row.get("ids", lossy));
        }
        for (Object rejected : List.of(new Long[] {1L, null}, List.of(1, 2.5))) {
            String message = Wait.forError(ErrorClass.INVALID, () -> map.put(ONE, Map.of("ids", rejected))).getMessage();
            assertTrue(message.contains("`ids`: element 2"), message);
        }
    }

    @Test
    void localTimesAreTimestampsOnlyInAZone() {
        ZonedDateTime midnight = LocalDate.of(2026, 7, 1).atStartOfDay(ZoneId.of("Europe/Paris"));
        GridMap map = map(COLUMNS);
        try (EmbergridClient paris = Node.client(NODE.address()).zone(midnight.getZone()).build()) {
            GridMap zoned = paris.map(map.name());
            for (Object time : List.of(midnight, midnight.toOffsetDateTime(), midnight.toLocalDateTime(), midnight.toLocalDate())) {
                zoned.put(ONE, Map.of("seen_at", time));
                assertEquals(time, zoned.get(ONE).orElseThrow().get("seen_at", time.getClass()));
                assertEquals(midnight.toInstant().atOffset(ZoneOffset.UTC), map.get(ONE).orElseThrow().get("seen_at", OffsetDateTime.class));
            }
            for (String skippedOrRepeated : List.of("2026-03-29T02:30", "2026-10-25T02:30")) {
                Wait.forError(ErrorClass.INVALID, () -> zoned.put(ONE, Map.of("seen_at", LocalDateTime.parse(skippedOrRepeated))));
            }
        }
        for (Object local : List.of(midnight.toLocalDateTime().plusSeconds(1), midnight.toLocalDate())) {
            Wait.forError(ErrorClass.INVALID, () -> map.put(ONE, Map.of("seen_at", local)));
            Wait.forError(ErrorClass.INVALID, () -> map.get(ONE).orElseThrow().get("seen_at", local.getClass()));
            map.update(ONE, Map.of("text", local));
            assertEquals(local, map.get(ONE).orElseThrow().get("text", local.getClass()));
        }
    }

    @Test
    void optionalsPassThroughTheApplicationsMapper() {
        record Visit(Optional<Instant> seenAt, OptionalLong large) {}
        var own = JsonMapper.builder().propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE).enable(SerializationFeature.INDENT_OUTPUT).build();
        try (EmbergridClient client = Node.client(NODE.address()).mapper(own).build()) {
            GridMap map = client.map(NODE.createMap(COLUMNS));
            for (Visit visit : List.of(new Visit(Optional.of(Instant.EPOCH), OptionalLong.empty()), new Visit(Optional.empty(), OptionalLong.of(7)))) {
                map.put(ONE, visit);
                assertEquals(visit, map.get(ONE).orElseThrow().as(Visit.class));
                assertEquals(List.of(visit), client.sqlAsync("SELECT seen_at, large FROM " + map.name(), Visit.class).join());
            }
            map.put(ONE, Map.of());
        }
        assertTrue(own.registeredModules().isEmpty());
    }

    @Test
    void theApplicationsMapperOmitsNoColumn() {
        record Note(String text) {}
        var own = JsonMapper.builder().changeDefaultPropertyInclusion(all -> all.withValueInclusion(JsonInclude.Include.NON_EMPTY)).build();
        try (EmbergridClient client = Node.client(NODE.address()).mapper(own).build()) {
            GridMap map = client.map(NODE.createMap(COLUMNS));
            map.put(ONE, new Note(""));
            assertEquals(new Note(""), map.get(ONE).orElseThrow().as(Note.class));
            map.update(ONE, Collections.singletonMap("text", null));
            assertEquals(new Note(null), map.get(ONE).orElseThrow().as(Note.class));
        }
    }

    @Test
    void anObjectWithoutVisibleFieldsIsNoRow() {
        class Hidden {
            private final String text = "lost";
        }
        Wait.forError(ErrorClass.INVALID, () -> map(COLUMNS).put(ONE, new Hidden()));
    }

    @Test
    void anEnumIsStoredByItsName() {
        GridMap map = map(COLUMNS);
        map.put(ONE, Map.of("text", ChronoUnit.DAYS));
        Row row = map.get(ONE).orElseThrow();
        assertEquals("DAYS", row.get("text", String.class));
        assertEquals(ChronoUnit.DAYS, row.get("text", ChronoUnit.class));
    }

    @Test
    void aWholeDecimalIsStoredExactlyOrRejected() {
        var odd = new BigDecimal("9007199254740993.00");
        GridMap map = map(COLUMNS);
        long version = map.put(ONE, Map.of("large", odd)).version();
        assertEquals(odd.longValueExact(), map.get(ONE).orElseThrow().get("large", long.class));
        for (BigDecimal rejected : List.of(odd, new BigDecimal("1e400"), new BigDecimal("-1e999999999"))) {
            Wait.forError(ErrorClass.INVALID, () -> map.put(ONE, Map.of("wide", rejected)));
            Wait.forError(ErrorClass.INVALID, () -> map.put(ONE, Map.of("wide", rejected), PutOptions.defaults().ifVersion(version)));
        }
    }

    @Test
    void aReadNeverOverflows() {
        GridMap map = map(COLUMNS);
        map.put(ONE, Map.of("small", 200, "large", -128, "wide", 1e300));
        Row row = map.get(ONE).orElseThrow();
        assertEquals(Byte.MIN_VALUE, row.get("large", byte.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("small", byte.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("wide", float.class));
    }

    @Test
    void anIntegerIsReadAsAFloatOnlyIfThatHoldsIt() {
        GridMap map = map(COLUMNS);
        map.put(ONE, Map.of("small", (1 << 24) + 1, "large", Long.MAX_VALUE));
        Row row = map.get(ONE).orElseThrow();
        assertEquals((1 << 24) + 1, row.get("small", double.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("small", float.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("large", Double.class));
    }

    @Test
    void aValueThatDoesNotFitIsNeverReplaced() {
        record Misspelt(Long lagre) {}
        record Primitive(int small) {}
        GridMap map = map(COLUMNS);
        map.put(ONE, Map.of("large", 1L << 40, "wide", 1.5));
        Row row = map.get(ONE).orElseThrow();
        assertRejected("there is no column `lagre` (name each component as its column, or rename it with @JsonProperty)",
                () -> row.as(Misspelt.class));
        assertRejected("`small` is null (use Integer instead of int)", () -> row.as(Primitive.class));
        assertRejected("it is null (use Integer instead of int)", () -> row.get("small", int.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("large", int.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("wide", long.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("large", Instant.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("lagre", Long.class));
        for (Object rejected : List.of(Map.of("wide", (1L << 53) + 1), Map.of("small", 1L << 40), Map.of("text", "\ud800"), "text",
                Map.of("text", "x".repeat(2 << 20)), Map.of("text", "x".repeat(17 << 20)))) {
            Wait.forError(ErrorClass.INVALID, map.async().put(ONE, rejected));
        }
    }

    @Test
    void anyTextIsAKeyOrAnAffinity() {
        GridMap map = keyedBy("str");
        List<String> texts = List.of("a/b", "a%2Fb", "%", ".", "..", "../x", "a b+c", " ", "?x=1&y#z", "é😀", "\"\\\n", "17");
        Set<Key> keys = texts.stream().flatMap(text -> Stream.of(Key.of(text), Key.of("k").withAffinity(text))).collect(Collectors.toSet());
        for (Key key : keys) {
            // The first write has the key in its body, the second in its URL.
            long version = map.put(key, Map.of("n", 1), PutOptions.defaults().ifAbsent()).version();
            map.put(key, Map.of("n", 2), PutOptions.defaults().ifVersion(version));
        }
        try (Stream<Row> rows = map.query("n = 2")) {
            assertEquals(keys, rows.map(Row::key).collect(Collectors.toSet()));
        }
        Wait.forError(ErrorClass.INVALID, () -> map.setTtl(Key.of("\ud800"), null));
        Wait.forError(ErrorClass.INVALID, () -> map.put(Key.of("\ud800"), Map.of("n", 1)));
    }

    @Test
    void theEmptyKeyIsAKeyForEveryThread() {
        GridMap map = keyedBy("str");
        Wait.forThreads(20, thread -> map.put(Key.of(""), Map.of("n", thread)));
        assertEquals(1, map.count(""));
        Wait.forError(ErrorClass.INVALID, () -> map.deleteIfVersion(Key.of(""), 1));
    }

    @Test
    void keysKeepTheirTypes() {
        GridMap bytes = keyedBy("bytes");
        byte[] id = {-1, -2, -5, 0};
        bytes.put(Key.of(id), Map.of("n", 1));
        bytes.setTtl(Key.of(id), null);
        assertArrayEquals(id, bytes.get(Key.of(id)).orElseThrow().key().asBytes());
        GridMap integers = keyedBy("i64");
        Key lowest = Key.of(Long.MIN_VALUE).withAffinity(17);
        integers.put(lowest, Map.of("n", 1));
        assertEquals(lowest, integers.get(lowest).orElseThrow().key());
        assertTrue(integers.get(Key.of(Long.MIN_VALUE)).isEmpty());
        Wait.forError(ErrorClass.INVALID, () -> bytes.get(Key.of("AAAA")));
    }
}
