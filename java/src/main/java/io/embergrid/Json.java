package io.embergrid;

import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.core.StreamWriteFeature;
import com.fasterxml.jackson.core.util.JsonGeneratorDelegate;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.exc.MismatchedInputException;
import com.fasterxml.jackson.databind.json.JsonMapper;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.ser.std.ToStringSerializer;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.lang.invoke.MethodType;
import java.time.Instant;
import java.time.format.DateTimeParseException;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;

/** The mapping between Java values and the JSON of the HTTP API. */
final class Json {
    static final ObjectMapper MAPPER = JsonMapper.builder()
            .addModule(new SimpleModule()
                    .addSerializer(Instant.class, ToStringSerializer.instance)
                    .addDeserializer(Instant.class, new InstantReader()))
            // Writes the shortest decimal that reads back as the same float, which `Float.toString` of Java 17 does not.
            .enable(StreamWriteFeature.USE_FAST_DOUBLE_WRITER)
            // `Map.of` iterates in another order in each JVM, and a repeat with an idempotency key must be the same request.
            .enable(SerializationFeature.ORDER_MAP_ENTRIES_BY_KEYS)
            // A type may read any subset of the columns, but never gets a value that is not stored.
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            .enable(DeserializationFeature.FAIL_ON_MISSING_CREATOR_PROPERTIES)
            .enable(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
            .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT)
            .build();

    private Json() {}

    static ObjectNode object() {
        return MAPPER.createObjectNode();
    }

    static byte[] write(Object value) {
        var bytes = new ByteArrayOutputStream(1024);
        try (var generator = new ExactFloats(MAPPER.createGenerator(bytes))) {
            MAPPER.writeValue(generator, value);
        } catch (IOException e) {
            throw invalid("failed to write a " + value.getClass().getName() + " as JSON", e);
        }
        return bytes.toByteArray();
    }

    /** Parses the output of {@link #write}. */
    static JsonNode parse(byte[] json) {
        try {
            return MAPPER.readTree(json);
        } catch (IOException e) {
            throw invalid("failed to parse the row", e);
        }
    }

    /** Converts a value of an answer. {@code subject} names it in an error. */
    static <T> T convert(JsonNode value, Class<T> type, String subject) {
        try {
            return MAPPER.treeToValue(value, type);
        } catch (MismatchedInputException e) {
            throw mismatch("failed to read " + subject + " as " + type.getName(), value, e);
        } catch (JsonProcessingException | IllegalArgumentException e) {
            throw invalid("failed to read " + subject + " as " + type.getName(), e);
        }
    }

    /** For a null or missing value, Jackson's advice is about its own settings, which the application cannot reach. */
    private static EmbergridException mismatch(String description, JsonNode value, MismatchedInputException cause) {
        String member = cause.getPath().size() == 1 ? cause.getPath().get(0).getFieldName() : null;
        JsonNode culprit = member == null ? value : value.path(member);
        Class<?> target = cause.getTargetType();
        if (culprit.isNull() && target != null && target.isPrimitive()) {
            String boxed = MethodType.methodType(target).wrap().returnType().getSimpleName();
            return EmbergridException.invalid(description + ": " + (member == null ? "it" : "`" + member + "`") + " is null",
                    "use " + boxed + " instead of " + target);
        }
        if (member != null && culprit.isMissingNode()) {
            return EmbergridException.invalid(description + ": there is no column `" + member + "`",
                    "name each component as its column, or rename it with @JsonProperty");
        }
        return invalid(description, cause);
    }

    /** Converts the elements of an array, which may be missing. */
    static <T> List<T> list(JsonNode array, Function<JsonNode, T> convert) {
        List<T> list = new ArrayList<>();
        array.forEach(element -> list.add(convert.apply(element)));
        return List.copyOf(list);
    }

    private static EmbergridException invalid(String description, Exception cause) {
        return new EmbergridException(ErrorClass.INVALID, description + ": " + cause.getMessage(), null, false, cause);
    }

    /** Avoids double rounding: a node reads a number as a double, and then narrows it. */
    private static final class ExactFloats extends JsonGeneratorDelegate {
        /** The only float whose shortest decimal is changed by that. */
        private static final float DOUBLE_ROUNDED = 7.038531e-26f;

        ExactFloats(JsonGenerator generator) {
            super(generator, false);
        }

        @Override
        public void writeNumber(float value) throws IOException {
            if (Math.abs(value) == DOUBLE_ROUNDED) {
                delegate.writeNumber((double) value);
            } else {
                delegate.writeNumber(value);
            }
        }
    }

    private static final class InstantReader extends JsonDeserializer<Instant> {
        @Override
        public Instant deserialize(JsonParser parser, DeserializationContext context) throws IOException {
            String text = parser.getText();
            try {
                return Instant.parse(text);
            } catch (DateTimeParseException e) {
                throw context.weirdStringException(text, Instant.class, "not a timestamp");
            }
        }
    }
}
