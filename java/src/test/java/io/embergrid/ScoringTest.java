package io.embergrid;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;

/** Scores, decisions, rolling features and context, also where calls share a request. */
@Tag("smoke")
class ScoringTest extends ProxiedTest {
    private static final Instant NOW = Instant.now().truncatedTo(ChronoUnit.SECONDS);
    private static final String EVENTS = """
            key = { name = "id", type = "i64", affinity = "card" }
            columns = [{ name = "card", type = "str" }, { name = "shop", type = "i32" }, { name = "time", type = "timestamp" }]
            rolling = { entity = "card", time = "time", keep = 256, features = [{ name = "earlier", agg = "count", over = "1h" }] }
            """;
    private static final String CONTEXT = """
            [[map.MAP.context.windows]]
            entity = "shop"
            features = [{ name = "shop_count", agg = "count", over = "1h" }]""";

    record Visit(String card, int shop, Instant time) {}

    @BeforeAll
    static void createPayments() {
        Node.shared().createPayments();
    }

    private static Map<String, Object> payment(String card) {
        Map<String, Object> row = new HashMap<>(Map.of("card", card, "issued", NOW.minus(400, ChronoUnit.DAYS), "time", NOW, "amount", 25.0));
        List.of("home_country", "merchant_country", "country").forEach(column -> row.put(column, "DE"));
        List.of("home_x", "home_y", "x", "y", "hour", "merchant", "merchant_category").forEach(column -> row.put(column, 12));
        row.put("device", null);
        return row;
    }

    private static void assertHint(String expected, EmbergridException error) {
        assertTrue(error.hint().orElse("").contains(expected), error.getMessage());
    }

    @Test
    void aPutReturnsTheScoreAndTheDecisionThatAreStored() {
        GridMap payments = grid.map("payments");
        Put put = payments.put(ONE, payment("first"));
        Row row = payments.get(ONE.withAffinity("first")).orElseThrow();
        assertEquals(row.get("fraud", double.class), put.score("fraud").orElseThrow());
        assertEquals(row.get("decision", String.class), put.decision("decision").orElseThrow());
        assertEquals(List.of(new Lineage("fraud", "payments", 2)), put.lineage());
        assertEquals(put.lineage(), row.lineage());
        assertEquals(List.of(), put.unscored());
        assertHint("`fraud`", Wait.forError(ErrorClass.INVALID, () -> put.score("fruad")));
        Wait.forError(ErrorClass.INVALID, () -> put.decision("decison"));
        Wait.forError(ErrorClass.INVALID, () -> put.score("decision"));
        assertFalse(put.overwrote() || put.tooLate() || put.missed());
        assertTrue(payments.put(ONE, payment("first")).overwrote());
        assertHint("affinity", Wait.forError(ErrorClass.INVALID, () -> payments.get(ONE)));
    }

    @Test
    void aPutReturnsAVectorScore() {
        node.run("model", "deploy", "withdrawals", "models/withdrawals/1");
        GridMap withdrawals = grid.map(node.createMap("""
                key = { name = "id", type = "i64" }
                columns = [{ name = "cents", type = "i64" }, { name = "share_of_balance", type = "f64" }]
                scores = [{ name = "classes", type = "vector<f32,2>" }]
                [binding.MAP]
                map = "MAP"
                model = "withdrawals@1"
                deadline_ms = 60000
                outputs = { classes = "probabilities" }"""));
        float[] classes = withdrawals.put(ONE, Map.of("cents", 5_000, "share_of_balance", 0.5)).score("classes", float[].class).orElseThrow();
        assertEquals(1, classes[0] + classes[1], 1e-6);
        assertArrayEquals(classes, withdrawals.get(ONE).orElseThrow().get("classes", float[].class));
    }

    @Test
    void aRowThatANodeRejectsABatchForFailsAlone() {
        proxied();
        AsyncGridMap payments = client.map("payments").async();
        CompletableFuture<Void> release = proxy.hold();
        List<CompletableFuture<Put>> puts = new ArrayList<>();
        for (int id = 0; id < 60; id++) {
            Map<String, Object> row = payment("card-" + id);
            if (id % 20 == 19) {
                row.remove("device");
            }
            puts.add(payments.put(Key.of(1_000 + id), row));
        }
        release.complete(null);
        for (int id = 0; id < 60; id++) {
            if (id % 20 == 19) {
                EmbergridException error = Wait.forError(ErrorClass.INVALID, puts.get(id));
                assertTrue(error.getMessage().matches(".*row " + (1_000 + id) + ": .*the column `device` is missing.*"), error.getMessage());
                assertFalse(error.isOutcomeUnknown());
            } else {
                assertFalse(puts.get(id).join().overwrote());
            }
        }
        assertTrue(proxy.requests().stream().anyMatch(request -> request.rows() > 1), "no request was shared");
    }

    @Test
    void aBatchIsWrittenInTheOrderOfItsEventsAcrossRequests() {
        GridMap visits = grid.map(node.createMap(EVENTS));
        Map<Key, Visit> rows = new LinkedHashMap<>();
        for (int id = 1_499; id >= 0; id--) {
            // Three visits of a card have the same time, so their keys decide.
            rows.put(Key.of(id), new Visit("card-" + id % 50, 0, NOW.minusSeconds(100 - id / 150)));
        }
        visits.putAll(rows);
        List<Row> stored = visits.async().query("", 2_000).join();
        assertEquals(1_500, stored.size());
        stored.forEach(row -> assertEquals(row.key().asLong() / 50, row.get("earlier", long.class), row.toString()));
    }

    @Test
    void asynchronousPutsOfOneEntityKeepTheirOrder() {
        GridMap visits = grid.map(node.createMap(EVENTS));
        // In one request, the node would sort these by key.
        for (int id = 99; id > 0; id--) {
            visits.async().put(Key.of(id), new Visit("card", 0, NOW));
        }
        visits.put(Key.of(0), new Visit("card", 0, NOW));
        assertEquals(100, visits.count("earlier = 99 - id"));
    }

    @Test
    void anOldRowIsLiveInAPutButMustBeExplainedInABatch() {
        GridMap visits = grid.map(node.createMap(EVENTS + CONTEXT));
        var old = new Visit("card", 0, NOW.minus(2, ChronoUnit.DAYS));
        visits.put(ONE, old);
        Map<Key, Visit> rows = new HashMap<>(Map.of(Key.of(2), old));
        for (int id = 10; id < 1_100; id++) {
            rows.put(Key.of(id), new Visit("card-" + id, 0, NOW));
        }
        var error = assertThrows(BatchException.class, () -> visits.putAll(rows));
        assertEquals(rows.keySet(), error.failures().keySet());
        assertTrue(error.getMessage().contains("because of the row 2: ") && !error.isOutcomeUnknown(), error.getMessage());
        assertHint("history", error);
        assertEquals(1, visits.count(""));
        assertEquals(Set.of(Key.of(2)), visits.putAll(Map.of(Key.of(2), old), PutOptions.defaults().history(false)).keySet());
    }

    @Test
    void anEventIsWrittenOnce() {
        GridMap visits = grid.map(node.createMap(EVENTS + CONTEXT));
        visits.put(ONE, new Visit("card", 1, NOW));
        assertTrue(visits.put(ONE, new Visit("card", 1, NOW.plusSeconds(1))).overwrote());

        var error = assertThrows(EmbergridException.class, () -> visits.put(ONE, new Visit("card", 2, NOW)));
        assertTrue(error.getMessage().contains("`shop`"), error.getMessage());
        assertHint("label = true", error);
    }

    @Test
    void aRedeliveredRowNamesTheLabelThatItLeaves() {
        String label = "columns = [{ name = 'bad', type = 'bool', nullable = true, label = true }, ";
        GridMap visits = grid.map(node.createMap(EVENTS.replace("columns = [", label)));
        Map<String, Object> row = Map.of("card", "card", "shop", 1, "time", NOW, "bad", false);
        visits.put(ONE, row);
        assertEquals(List.of(), visits.executeOnKey(ONE.withAffinity("card"), "SET bad = true").ignored());
        assertEquals(List.of("bad"), visits.put(ONE, row).ignored());
    }

    @Test
    void adviceIsInTheTermsOfJava() {
        GridMap visits = grid.map(node.createMap(EVENTS));
        Map<String, Object> seconds = Map.of("card", "card", "shop", 0, "time", NOW.getEpochSecond());
        assertHint("RFC 3339", Wait.forError(ErrorClass.INVALID, () -> visits.put(ONE, seconds)));
        PutOptions versioned = PutOptions.defaults().ifVersion(1);
        assertHint("one of", Wait.forError(ErrorClass.INVALID, () -> direct.put(ONE, new Counter(0), versioned.ifAbsent())));
        assertHint("`put`", Wait.forError(ErrorClass.INVALID, () -> direct.putAll(zeros(2), versioned)));
    }

    @Test
    void aScoreColumnWithoutABindingIsEmpty() {
        GridMap visits = grid.map(node.createMap(EVENTS + "scores = [{ name = \"risk\", type = \"f32\" }]"));
        assertTrue(visits.put(ONE, new Visit("card", 0, NOW)).score("risk").isEmpty());
    }

    @Test
    void featuresAreThoseThatTheNextEventWouldGet() {
        record OfCard(long earlier) {}
        record OfShop(long shop_count) {}
        GridMap visits = grid.map(node.createMap(EVENTS + CONTEXT));
        for (int id = 0; id < 20; id++) {
            visits.async().put(Key.of(id), new Visit("a/b", 7, NOW));
        }
        // It waits for the puts.
        assertEquals(new OfCard(20), visits.async().getFeatures("a/b", NOW.plusSeconds(1), OfCard.class).join());
        assertEquals(new OfCard(20), visits.getFeatures("a/b", null, OfCard.class));
        Wait.forError(ErrorClass.INVALID, () -> visits.getFeatures("a/b", NOW, OfCard.class));
        assertEquals(Map.of("earlier", 0), visits.getFeatures("unseen", null, Map.class));
        Wait.until("the shop has all events", () -> visits.getFeaturesOf("shop", "7", null, OfShop.class).shop_count() == 20);
        assertEquals(new OfShop(0), visits.async().getFeaturesOf("shop", "8", null, OfShop.class).join());
        Wait.forError(ErrorClass.INVALID, () -> visits.getFeaturesOf("shpo", "7", null, Map.class));
        Wait.forError(ErrorClass.INVALID, visits.async().getFeatures("", null, Map.class));
    }
}
