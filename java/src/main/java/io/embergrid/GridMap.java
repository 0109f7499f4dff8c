package io.embergrid;

import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/**
 * A map, which holds rows by key, with blocking calls. It is thread-safe, and concurrent calls share requests.
 *
 * <p>A call is retried until the client's timeout, even across a failover, and a write takes effect at most once. A call that fails
 * throws an {@link EmbergridException}. A batch is not a transaction, so each row succeeds or fails separately. A large batch is sent
 * in several requests. If a node rejects a whole request, the remaining requests are not sent. Results are in the order of the given
 * keys.
 */
public final class GridMap {
    private static final int MAX_IDEMPOTENCY_KEY = 255;

    private final EmbergridClient client;
    private final Dispatcher dispatcher;
    private final MapCommands commands;

    GridMap(EmbergridClient client, MapCommands commands) {
        this.client = client;
        this.dispatcher = client.dispatcher();
        this.commands = commands;
    }

    /** {@return the name of the map} */
    public String name() {
        return commands.map().name();
    }

    /** {@return the same map, with calls that return futures} */
    public AsyncGridMap async() {
        return new AsyncGridMap(dispatcher, commands);
    }

    /**
     * Makes a write safe to repeat after a timeout or a restart, or from another process. The client's own retries need no key.
     *
     * <p>For five minutes, a repeat of the write by the same user returns the original result and changes nothing. A different write
     * to the same row with the same key fails with {@link ErrorClass#INVALID}. Each row of a batch counts as a separate write.
     *
     * <pre>{@code
     * counters.withIdempotencyKey("order-4711").executeOnKey(Key.of(17), "SET n = n + 1");
     * }</pre>
     *
     * @param key 1 to 255 visible ASCII characters
     * @return a view of the map whose writes use this key, and are not batched with other calls
     */
    public GridMap withIdempotencyKey(String key) {
        if (!Transport.isVisibleAscii(key) || key.length() > MAX_IDEMPOTENCY_KEY) {
            throw EmbergridException.invalid("an idempotency key has 1 to 255 visible ASCII characters, unlike `" + key + "`", "use a UUID, or the id of the event");
        }
        return new GridMap(client, commands.withIdempotencyKey(key));
    }

    /**
     * Stores a row, and returns its scores and decisions. The row must include each column that a model reads, with null for a missing
     * value.
     *
     * <pre>{@code
     * Put put = payments.put(Key.of(17), payment);
     * System.out.println(put.score("fraud") + " " + put.decision("decision"));
     * }</pre>
     *
     * @param key the key
     * @param row a record, or a {@code Map} of columns; a {@code byte[]} for a plain map
     * @return the version, the scores and the decisions
     */
    public Put put(Key key, Object row) {
        return dispatcher.call(commands.put(key, row, PutOptions.defaults()));
    }

    /**
     * Stores a row with options.
     *
     * <pre>{@code
     * Row read = counters.get(Key.of(17)).orElseThrow();
     * long doubled = 2 * read.get("n", long.class);
     * counters.put(read.key(), Map.of("n", doubled), PutOptions.defaults().ifVersion(read.version()));
     * }</pre>
     *
     * @param key the key
     * @param row a record, or a {@code Map} of columns; a {@code byte[]} for a plain map
     * @param options a condition, a time to live, or other options
     * @return the version, the scores and the decisions
     */
    public Put put(Key key, Object row, PutOptions options) {
        return dispatcher.call(commands.put(key, row, options));
    }

    /**
     * Stores any number of rows. In a map with rolling features, the rows are written in order of event time and then key.
     *
     * @param rows the rows by key
     * @return the result of each row
     * @throws BatchException if some rows fail
     */
    public Map<Key, Put> putAll(Map<Key, ?> rows) {
        return dispatcher.call(commands.putAll(rows, PutOptions.defaults()));
    }

    /**
     * Stores any number of rows with options.
     *
     * @param rows the rows by key
     * @param options any options except {@link PutOptions#ifVersion}
     * @return the result of each row
     * @throws BatchException if some rows fail
     */
    public Map<Key, Put> putAll(Map<Key, ?> rows, PutOptions options) {
        return dispatcher.call(commands.putAll(rows, options));
    }

    /**
     * Reads a row.
     *
     * @param key the key, with its affinity if the row has one
     * @return the row, if there is one
     */
    public Optional<Row> get(Key key) {
        return dispatcher.call(commands.get(key));
    }

    /**
     * Reads any number of rows.
     *
     * @param keys the keys
     * @return the rows that exist
     * @throws BatchException if some rows fail
     */
    public Map<Key, Row> getAll(Set<Key> keys) {
        return dispatcher.call(commands.getAll(keys));
    }

    /**
     * Sets some columns of a row, and leaves the others. It creates no row: an absent key fails with {@link ErrorClass#NOT_FOUND}.
     * A key that lacks its affinity makes the node scan the map.
     *
     * <pre>{@code
     * payments.update(Key.of(17).withAffinity("card-03459"), Map.of("is_fraud", true));
     * }</pre>
     *
     * @param key the key
     * @param columns a record or a {@code Map} with the columns to set, nulls included
     * @return the version, the scores and the decisions
     */
    public Put update(Key key, Object columns) {
        return dispatcher.call(commands.update(key, columns));
    }

    /**
     * Sets some columns of any number of rows, as {@link #update} does.
     *
     * @param columns the columns to set, by key
     * @return the result of each row
     * @throws BatchException if some rows fail
     */
    public Map<Key, Put> updateAll(Map<Key, ?> columns) {
        return dispatcher.call(commands.updateAll(columns));
    }

    /**
     * Runs a SQL update on a row, atomically. An absent key fails with {@link ErrorClass#NOT_FOUND}.
     *
     * <pre>{@code
     * long n = counters.executeOnKey(Key.of(17), Sql.of("SET n = n + :step").bind("step", 5)).get("n", long.class);
     * }</pre>
     *
     * @param key the key
     * @param update a SQL update, such as {@code SET n = n + :step}
     * @return the new row
     */
    public Row executeOnKey(Key key, Sql update) {
        return dispatcher.call(commands.executeOnKey(key, update));
    }

    /**
     * Like {@link #executeOnKey(Key, Sql)}, without parameters.
     *
     * @param key the key
     * @param update a SQL update, such as {@code SET n = n + 1}
     * @return the new row
     */
    public Row executeOnKey(Key key, String update) {
        return executeOnKey(key, Sql.of(update));
    }

    /**
     * Runs a SQL update on any number of rows. Each row is updated atomically.
     *
     * @param keys the keys
     * @param update a SQL update, such as {@code SET n = n + :step}
     * @return the new rows
     * @throws BatchException if some rows fail
     */
    public Map<Key, Row> executeOnKeys(Set<Key> keys, Sql update) {
        return dispatcher.call(commands.executeOnKeys(keys, update));
    }

    /**
     * Like {@link #executeOnKeys(Set, Sql)}, without parameters.
     *
     * @param keys the keys
     * @param update a SQL update, such as {@code SET n = n + 1}
     * @return the new rows
     * @throws BatchException if some rows fail
     */
    public Map<Key, Row> executeOnKeys(Set<Key> keys, String update) {
        return executeOnKeys(keys, Sql.of(update));
    }

    /**
     * Runs an entry processor on a key, atomically. If the processor rejects the call or traps, the call fails with
     * {@link ErrorClass#INVALID} and the row is unchanged.
     *
     * <pre>{@code
     * long sum = counters.invoke(Key.of(17), "counter", 5).value(long.class);
     * }</pre>
     *
     * @param key the key
     * @param processor {@code name@alias}, {@code name@1}, or {@code name} for the highest version
     * @param argument any value that Jackson writes, or null
     * @return the processor's value and effect
     */
    public Invoked invoke(Key key, String processor, Object argument) {
        return dispatcher.call(commands.invoke(key, processor, argument));
    }

    /**
     * Runs an entry processor on any number of keys. Each key is processed atomically.
     *
     * @param keys the keys
     * @param processor {@code name@alias}, {@code name@1}, or {@code name} for the highest version
     * @param argument any value that Jackson writes, or null
     * @return the result for each key
     * @throws BatchException if some rows fail
     */
    public Map<Key, Invoked> invokeAll(Set<Key> keys, String processor, Object argument) {
        return dispatcher.call(commands.invokeAll(keys, processor, argument));
    }

    /**
     * Removes a row. This works even on a node that has reached its memory limit. If an overloaded node rejects the first attempt and
     * the reply to the next attempt is lost, the client does not retry, and the outcome is unknown.
     *
     * @param key the key
     * @return whether the row existed
     */
    public boolean delete(Key key) {
        return dispatcher.call(commands.delete(key));
    }

    /**
     * Removes any number of rows.
     *
     * @param keys the keys
     * @return for each key, whether it had a row
     * @throws BatchException if some rows fail
     */
    public Map<Key, Boolean> deleteAll(Set<Key> keys) {
        return dispatcher.call(commands.deleteAll(keys));
    }

    /**
     * Removes a row if it still has the given version, and otherwise fails with {@link ErrorClass#CONFLICT}.
     *
     * @param key the key
     * @param version the {@linkplain Row#version version} that was read
     */
    public void deleteIfVersion(Key key, long version) {
        dispatcher.call(commands.deleteIfVersion(key, version));
    }

    /**
     * Gives a row a new time to live. An absent key fails with {@link ErrorClass#NOT_FOUND}.
     *
     * @param key the key
     * @param ttl at least a millisecond; null for no expiry, whatever the map's default
     */
    public void setTtl(Key key, Duration ttl) {
        dispatcher.call(commands.setTtl(key, ttl));
    }

    /**
     * Reads the rolling features that an entity's next event would get. The call first waits for the client's earlier asynchronous
     * puts of the entity. It is rejected if the live windows cannot tell the features at the time {@code at}.
     *
     * <pre>{@code
     * record Pace(long count_1h, Double mean_14d) {}
     *
     * Pace pace = payments.getFeatures("card-03459", null, Pace.class);
     * }</pre>
     *
     * @param <T> the type of the result
     * @param entity the entity, such as a card; pass an integer as a decimal string
     * @param at the time at which the windows end, or null for now; it must be after the entity's newest event, and not in the future
     * @param type a record with any subset of the features, or {@code Map.class}
     * @return the features
     */
    public <T> T getFeatures(String entity, Instant at, Class<T> type) {
        return dispatcher.call(commands.getFeatures(entity, at, type));
    }

    /**
     * Reads the context windows of another entity, such as a payment's merchant. A feature is null until its backfill is done.
     *
     * @param <T> the type of the result
     * @param entityName the {@code entity} of the windows in the schema
     * @param entity the entity, such as a merchant; pass an integer as a decimal string
     * @param at the time at which the windows end, or null for now; it must be after the entity's newest event, and not in the future
     * @param type a record with any subset of the features, or {@code Map.class}
     * @return the features
     */
    public <T> T getFeaturesOf(String entityName, String entity, Instant at, Class<T> type) {
        return dispatcher.call(commands.getFeaturesOf(entityName, entity, at, type));
    }

    /**
     * Counts rows.
     *
     * @param condition a SQL condition; an empty one selects all rows
     * @return the number of rows that satisfy it
     */
    public long count(Sql condition) {
        return dispatcher.call(commands.count(condition));
    }

    /**
     * Like {@link #count(Sql)}, without parameters.
     *
     * @param condition a SQL condition; an empty one selects all rows
     * @return the number of rows that satisfy it
     */
    public long count(String condition) {
        return count(Sql.of(condition));
    }

    /**
     * Streams the rows that satisfy a condition, in no particular order. If the result is incomplete, the stream throws an
     * {@link EmbergridException} instead of ending early.
     *
     * <pre>{@code
     * try (Stream<Row> rows = payments.query(Sql.of("fraud > :threshold").bind("threshold", 0.9))) {
     *     rows.forEach(row -> System.out.println(row.key()));
     * }
     * }</pre>
     *
     * @param condition a SQL condition; an empty one selects all rows
     * @return the rows; close the stream, which holds a connection until its end
     */
    public Stream<Row> query(Sql condition) {
        return query(condition, Long.MAX_VALUE);
    }

    /**
     * Like {@link #query(Sql)}, without parameters.
     *
     * @param condition a SQL condition; an empty one selects all rows
     * @return the rows; close the stream, which holds a connection until its end
     */
    public Stream<Row> query(String condition) {
        return query(Sql.of(condition));
    }

    /**
     * Streams some of the rows that satisfy a condition, as {@link #query(Sql)} does.
     *
     * @param condition a SQL condition; an empty one selects all rows
     * @param limit the maximum number of rows to return
     * @return the rows; close the stream
     */
    public Stream<Row> query(Sql condition, long limit) {
        return client.stream("GET", commands.queryTarget(condition, limit), new byte[0], commands.premise(), _ -> commands::row);
    }

    /**
     * Like {@link #query(Sql, long)}, without parameters.
     *
     * @param condition a SQL condition; an empty one selects all rows
     * @param limit the maximum number of rows to return
     * @return the rows; close the stream
     */
    public Stream<Row> query(String condition, long limit) {
        return query(Sql.of(condition), limit);
    }

    /**
     * Subscribes to rows and their changes. The subscription misses no write that is made after this method returns.
     *
     * @param options the condition, and where to begin
     * @return the subscription, which must be closed
     */
    public Subscription subscribe(SubscribeOptions options) {
        return client.subscribe(commands.premise(), options);
    }
}
