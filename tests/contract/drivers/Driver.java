import static java.util.Map.entry;

import io.embergrid.*;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import tools.jackson.core.json.JsonWriteFeature;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.json.JsonMapper;

/** Runs the requests of {@code ../client.py} with the Java SDK. */
record Driver(JsonNode request) {
    private static final ObjectMapper JSON = JsonMapper.builder().enable(JsonWriteFeature.ESCAPE_NON_ASCII).build();
    private static final Map<String, Class<?>> COLUMNS = Map.ofEntries(
            entry("flag", Boolean.class), entry("small", Integer.class), entry("n", Long.class), entry("single", Float.class),
            entry("wide", Double.class), entry("text", String.class), entry("blob", byte[].class), entry("time", Instant.class),
            entry("vector", float[].class), entry("ids", long[].class), entry("tags", String[].class));
    private static final Map<Long, Object> OBJECTS = new ConcurrentHashMap<>();
    private static volatile String supplied;

    public static void main(String[] arguments) throws IOException {
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            new Thread(new Driver(JSON.readTree(line))::answer).start();
        }
        System.exit(0);
    }

    private void answer() {
        var reply = JSON.createObjectNode().put("id", number("id"));
        try {
            reply.putPOJO("result", run(OBJECTS.get(number("on"))));
        } catch (RuntimeException e) {
            reply.put("error", e instanceof EmbergridException error ? name(error.errorClass()) : e.toString()).put("message", e.getMessage());
        }
        System.out.println(JSON.writeValueAsString(reply));
    }

    private Object run(Object target) {
        return switch (text("call")) {
            case "connect" -> keep(connect());
            case "supply" -> supplied = text("token");
            case "map" -> keep(((EmbergridClient) target).map(text("name")));
            case "close" -> {
                ((EmbergridClient) target).close();
                yield null;
            }
            case "next" -> next((Subscription) target);
            case "token" -> ((Subscription) target).token().orElse(null);
            default -> onMap((GridMap) target);
        };
    }

    private EmbergridClient connect() {
        ClientBuilder builder = EmbergridClient.builder(text("address")).timeout(millis("timeout_ms"));
        if (request.has("supplier")) {
            supplied = text("token");
            builder.token(() -> supplied);
        } else if (request.has("token")) {
            builder.token(text("token"));
        } else if (request.has("token_file")) {
            builder.tokenFile(Path.of(text("token_file")));
        }
        if (request.has("ca")) {
            builder.tls(Path.of(text("ca")));
        }
        return request.has("lazy") ? builder.build() : builder.connect();
    }

    private Object onMap(GridMap map) {
        Key key = request.has("key") ? key(request.get("key")) : null;
        Map<Key, Object> rows = new LinkedHashMap<>();
        request.path("rows").forEach(pair -> rows.put(key(pair.get(0)), decode(pair.get(1))));
        Set<Key> keys = new LinkedHashSet<>(rows.keySet());
        request.path("keys").forEach(each -> keys.add(key(each)));
        return switch (text("call")) {
            case "with_idempotency_key" -> keep(map.withIdempotencyKey(text("name")));
            case "put" -> map.put(key, decode(request.get("row")), putOptions()).version();
            case "put_all" -> each(keys, () -> map.putAll(rows), Put.class, Objects::nonNull);
            case "get" -> stored(map.get(key).orElse(null));
            case "get_all" -> each(keys, () -> map.getAll(keys), Row.class, Driver::stored);
            case "remove" -> remove(map, key);
            case "remove_all" -> each(keys, () -> map.deleteAll(keys), Boolean.class, removed -> removed);
            case "update_all" -> each(keys, () -> map.updateAll(rows), Put.class, Objects::nonNull);
            case "execute" -> stored(map.executeOnKey(key, sql("update")));
            case "execute_all" -> each(keys, () -> map.executeOnKeys(keys, sql("update")), Row.class, Driver::stored);
            case "query" -> {
                try (var found = map.query(sql("where"))) {
                    yield found.count();
                }
            }
            case "size" -> map.count("");
            case "subscribe" -> keep(map.subscribe(subscribeOptions()));
            default -> throw new IllegalArgumentException("unknown call " + text("call"));
        };
    }

    private boolean remove(GridMap map, Key key) {
        if (!request.has("if_version")) {
            return map.delete(key);
        }
        map.deleteIfVersion(key, number("if_version"));
        return true;
    }

    private PutOptions putOptions() {
        PutOptions options = PutOptions.defaults();
        options = request.has("if_absent") ? options.ifAbsent() : options;
        options = request.has("if_present") ? options.ifPresent() : options;
        options = request.has("if_version") ? options.ifVersion(number("if_version")) : options;
        return request.has("ttl_ms") ? options.ttl(millis("ttl_ms")) : options;
    }

    private SubscribeOptions subscribeOptions() {
        SubscribeOptions options = SubscribeOptions.defaults();
        options = request.has("where") ? options.where(sql("where")) : options;
        options = request.has("resume") ? options.from(text("resume")) : options;
        return request.has("max_outage_ms") ? options.maxOutage(millis("max_outage_ms")) : options;
    }

    private Sql sql(String name) {
        Sql sql = Sql.of(text(name));
        for (var parameter : request.path("parameters").properties()) {
            sql = sql.bind(parameter.getKey(), decode(parameter.getValue()));
        }
        return sql;
    }

    private static Object next(Subscription events) {
        try {
            Event event = events.next();
            return event.key().isEmpty() ? next(events) : Arrays.asList(name(event.kind()), stored(event.row().orElse(null)));
        } catch (EmbergridException e) {
            if (e.errorClass() == ErrorClass.CANCELLED) {
                return null;
            }
            throw e;
        }
    }

    private static <T> Object each(Set<Key> keys, Supplier<Map<Key, T>> batch, Class<T> type, Function<T, Object> encode) {
        try {
            return keys.stream().map(batch.get()::get).map(encode).toList();
        } catch (BatchException e) {
            return keys.stream()
                    .map(key -> e.failures().containsKey(key) ? name(e.failures().get(key).errorClass()) : encode.apply(e.results(type).get(key)))
                    .toList();
        }
    }

    private static Object stored(Row row) {
        if (row == null) {
            return null;
        }
        if (!(row.as(Object.class) instanceof Map)) {
            return Map.of("version", row.version(), "value", encode(row.as(byte[].class)));
        }
        Map<String, Object> columns = new TreeMap<>();
        COLUMNS.forEach((name, type) -> columns.put(name, encode(row.get(name, type))));
        return Map.of("version", row.version(), "value", columns);
    }

    private static Object encode(Object value) {
        return switch (value) {
            case Float _, Double _ -> Map.of("bits", Double.doubleToLongBits(((Number) value).doubleValue()));
            case byte[] bytes -> Map.of("octets", IntStream.range(0, bytes.length).map(at -> Byte.toUnsignedInt(bytes[at])).toArray());
            case float[] vector -> IntStream.range(0, vector.length).mapToObj(at -> encode(vector[at])).toList();
            case Instant time -> Map.of("millis", time.toEpochMilli());
            case null, default -> value;
        };
    }

    private static Object decode(JsonNode value) {
        if (value.has("bits")) {
            return Double.longBitsToDouble(value.get("bits").asLong());
        } else if (value.has("octets")) {
            return JSON.convertValue(value.get("octets"), byte[].class);
        } else if (value.has("millis")) {
            return Instant.ofEpochMilli(value.get("millis").asLong());
        } else if (value.has("interval_ms")) {
            return Duration.ofMillis(value.get("interval_ms").asLong());
        } else if (value.isObject()) {
            Map<String, Object> columns = new HashMap<>();
            value.forEachEntry((name, column) -> columns.put(name, decode(column)));
            return columns;
        }
        return value.isArray() ? value.valueStream().map(Driver::decode).toList() : JSON.convertValue(value, Object.class);
    }

    private static Key key(JsonNode key) {
        return key.isNumber() ? Key.of(key.asLong()) : key.isString() ? Key.of(key.asString()) : Key.of((byte[]) decode(key));
    }

    private static String name(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
    }

    private Object keep(Object made) {
        OBJECTS.put(number("id"), made);
        return Map.of("object", number("id"));
    }

    private String text(String name) {
        return request.get(name).asString();
    }

    private long number(String name) {
        return request.get(name).asLong();
    }

    private Duration millis(String name) {
        return Duration.ofMillis(number(name));
    }
}
