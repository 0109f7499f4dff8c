package io.embergrid;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonProperty;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** Values and keys survive the way to a node and back, or are refused. */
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

    private static void assertRefused(String ending, Executable read) {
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
    void aValueThatDoesNotFitIsNeverReplaced() {
        record Misspelt(Long lagre) {}
        record Primitive(int small) {}
        GridMap map = map(COLUMNS);
        map.put(ONE, Map.of("large", 1L << 40, "wide", 1.5));
        Row row = map.get(ONE).orElseThrow();
        assertRefused("there is no column `lagre` (name each component as its column, or rename it with @JsonProperty)",
                () -> row.as(Misspelt.class));
        assertRefused("`small` is null (use Integer instead of int)", () -> row.as(Primitive.class));
        assertRefused("it is null (use Integer instead of int)", () -> row.get("small", int.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("large", int.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("wide", long.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("large", Instant.class));
        Wait.forError(ErrorClass.INVALID, () -> row.get("lagre", Long.class));
        for (Object refused : List.of(Map.of("wide", (1L << 53) + 1), Map.of("small", 1L << 40), Map.of("text", "\ud800"), "text",
                Map.of("text", Optional.empty()), Map.of("text", "x".repeat(2 << 20)), Map.of("text", "x".repeat(5 << 20)))) {
            Wait.forError(ErrorClass.INVALID, map.async().put(ONE, refused));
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

    @Test
    void aPlainMapHasBytesUnderText() {
        GridMap map = map("kind = \"plain\"");
        Key key = Key.of("a");
        long version = map.put(key, new byte[] {1}).version();
        map.put(key, new byte[] {-1, 0}, PutOptions.defaults().ifVersion(version));
        assertArrayEquals(new byte[] {-1, 0}, map.get(key).orElseThrow().as(byte[].class));
        Wait.forError(ErrorClass.INVALID, () -> map.put(key, "AAAA"));
        Wait.forError(ErrorClass.INVALID, () -> map.put(ONE, new byte[0]));
    }
}
