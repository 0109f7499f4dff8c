package io.embergrid;

import com.fasterxml.jackson.core.StreamWriteFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.json.JsonMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;

/** The JSON of requests and answers. The application's values pass through a {@link ValueMapper}. */
final class Json {
    /** It writes the shortest decimal that reads back as the same float, which {@code Float.toString} of Java 17 does not. */
    static final ObjectMapper MAPPER = JsonMapper.builder().enable(StreamWriteFeature.USE_FAST_DOUBLE_WRITER).build();

    private Json() {}

    static ObjectNode object() {
        return MAPPER.createObjectNode();
    }

    static byte[] write(Object value) {
        try {
            return MAPPER.writeValueAsBytes(value);
        } catch (IOException e) {
            throw invalid("failed to write the request as JSON", e);
        }
    }

    /** Parses the output of {@link ValueMapper#write}. */
    static JsonNode parse(byte[] json) {
        try {
            return MAPPER.readTree(json);
        } catch (IOException e) {
            throw invalid("failed to parse the row", e);
        }
    }

    /** Converts the elements of an array, which may be missing. */
    static <T> List<T> list(JsonNode array, Function<JsonNode, T> convert) {
        List<T> list = new ArrayList<>();
        array.forEach(element -> list.add(convert.apply(element)));
        return List.copyOf(list);
    }

    static EmbergridException invalid(String description, Exception cause) {
        return new EmbergridException(ErrorClass.INVALID, description + ": " + cause.getMessage(), null, false, cause);
    }
}
