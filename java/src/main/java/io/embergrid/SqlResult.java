package io.embergrid;

import java.util.List;

/**
 * The whole result of a {@code SELECT}.
 *
 * @param <T> the type of a row
 * @param rows the rows
 * @param models the models that {@code predict} has used, each as {@code name@version}
 */
public record SqlResult<T>(List<T> rows, List<String> models) {}
