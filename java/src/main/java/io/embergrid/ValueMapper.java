package io.embergrid;

import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.core.util.JsonGeneratorDelegate;
import com.fasterxml.jackson.core.util.JsonParserDelegate;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.exc.MismatchedInputException;
import com.fasterxml.jackson.datatype.jdk8.Jdk8Module;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.lang.invoke.MethodType;
import java.math.BigDecimal;
import java.time.ZoneId;

/** The mapping between the application's values and the JSON of the HTTP API. */
final class ValueMapper {
    private final ObjectMapper mapper;

    /** Copies {@code base}, and overrides the settings on which the API relies. {@code zone} may be null. */
    ValueMapper(ObjectMapper base, ZoneId zone) {
        this.mapper = base.copy()
                .registerModules(new Jdk8Module(), new TimeModule(zone))
                // An update keeps the old value of an omitted column, and a put stores null.
                .setDefaultPropertyInclusion(JsonInclude.Value.construct(JsonInclude.Include.ALWAYS, JsonInclude.Include.ALWAYS))
                // The members of a row are joined with those of its key, byte by byte.
                .disable(SerializationFeature.INDENT_OUTPUT, SerializationFeature.WRAP_ROOT_VALUE)
                .disable(DeserializationFeature.UNWRAP_ROOT_VALUE)
                // `Map.of` iterates in another order in each JVM, and a repeat with an idempotency key must be the same request.
                .enable(SerializationFeature.ORDER_MAP_ENTRIES_BY_KEYS)
                // A type may read any subset of the columns, but never gets a value that is not stored.
                .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
                .enable(DeserializationFeature.FAIL_ON_MISSING_CREATOR_PROPERTIES)
                .enable(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
                .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT);
    }

    byte[] write(Object value) {
        var bytes = new ByteArrayOutputStream(1024);
        try (var generator = new ExactGenerator(Json.MAPPER.createGenerator(bytes))) {
            mapper.writeValue(generator, value);
        } catch (IOException e) {
            throw Json.invalid("failed to write a " + value.getClass().getName() + " as JSON", e);
        }
        return bytes.toByteArray();
    }

    /** Converts a value of an answer. {@code subject} names it in an error. */
    <T> T convert(JsonNode value, Class<T> type, String subject) {
        try (var parser = new ExactParser(mapper.treeAsTokens(value))) {
            return mapper.readValue(parser, type);
        } catch (MismatchedInputException e) {
            throw mismatch("failed to read " + subject + " as " + type.getName(), value, e);
        } catch (IOException | IllegalArgumentException e) {
            throw Json.invalid("failed to read " + subject + " as " + type.getName(), e);
        }
    }

    /** For a null or missing value, Jackson's advice is about its own settings, which the application cannot change. */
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
        return Json.invalid(description, cause);
    }

    /** Avoids silent rounding: a node reads a number with a point or an exponent as a double, and then narrows it. */
    private static final class ExactGenerator extends JsonGeneratorDelegate {
        /** The only float whose shortest decimal is changed by that. */
        private static final float DOUBLE_ROUNDED = 7.038531e-26f;
        private static final BigDecimal MAX_EXACT_INTEGER = BigDecimal.valueOf(1L << 53);

        ExactGenerator(JsonGenerator generator) {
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

        @Override
        public void writeNumber(BigDecimal value) throws IOException {
            if (value == null || value.abs().compareTo(MAX_EXACT_INTEGER) <= 0) {
                delegate.writeNumber(value);
            } else if (Double.isInfinite(value.doubleValue())) {
                throw JsonMappingException.from(this, value + " is out of the range of f64; write it as a text");
            } else if (value.stripTrailingZeros().scale() <= 0) {
                delegate.writeNumber(value.toBigIntegerExact());
            } else {
                delegate.writeNumber(value);
            }
        }
    }

    /** Refuses to read a number as a type that it overflows, or an integer as a float that would round it. */
    private static final class ExactParser extends JsonParserDelegate {
        ExactParser(JsonParser parser) {
            super(parser);
        }

        @Override
        public byte getByteValue() throws IOException {
            int number = getIntValue();
            if (number != (byte) number) {
                throw JsonMappingException.from(this, number + " is out of the range of byte; read it as an int");
            }
            return (byte) number;
        }

        @Override
        public float getFloatValue() throws IOException {
            float number = delegate.getFloatValue();
            if (Float.isInfinite(number)) {
                throw JsonMappingException.from(this, getText() + " is out of the range of float; read it as a double");
            }
            return (float) exact(number);
        }

        @Override
        public double getDoubleValue() throws IOException {
            return exact(delegate.getDoubleValue());
        }

        private double exact(double number) throws IOException {
            if (hasToken(JsonToken.VALUE_NUMBER_INT) && new BigDecimal(number).compareTo(getDecimalValue()) != 0) {
                throw JsonMappingException.from(this, getText() + " would be rounded; read it as a long");
            }
            return number;
        }
    }
}
