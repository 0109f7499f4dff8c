// The columns of a map, by their roles.

export const isFloat = (type) => type === "f32" || type === "f64";
export const isInteger = (type) => type === "i32" || type === "i64";
export const isNumeric = (type) => isFloat(type) || isInteger(type);
export const isArray = (type) => type.startsWith("vector") || type.startsWith("list");

/** Describes a map resource together with its bindings. Columns are objects of `name` and `type`. */
export function describe(map, allBindings) {
  const { key, columns = [], scores = [], rolling } = map.spec;
  const labelTimes = ({ name, type, label }) =>
    label && type === "bool" ? [{ name: `${name}_at`, type: "timestamp", label }, { name: `${name}_changes`, type: "str", label }] : [];
  const written = columns.flatMap((column) => [column, ...labelTimes(column)]);
  const bindings = allBindings.filter((binding) => binding.spec.map === map.name);
  const derived = Object.entries(map.status.rolling_columns ?? {}).map(([name, type]) => ({ name, type }));
  const time = written.find(({ name, type, label }) => (rolling ? name === rolling.time : type === "timestamp" && !label));
  const entity = written.find(({ name }) => name === key?.affinity);
  const entityNames = [key?.affinity, rolling?.entity, ...(map.spec.context?.windows ?? []).map((window) => window.entity)].flat();
  const discrete = written.filter(({ type, label }) => !label && (type === "str" || isInteger(type)));
  const entities = discrete.filter(({ name }) => entityNames.includes(name));
  return {
    name: map.name,
    spec: map.spec,
    archive: map.status.archive,
    isPlain: map.spec.kind === "plain",
    key: { name: key?.name ?? "__key", type: key?.type },
    entity,
    time,
    written,
    labels: columns.filter(({ label }) => label),
    entities,
    searchable: [...new Set([...entities, ...discrete])],
    derived: derived.filter(({ name }) => (name === "__context" || !name.startsWith("__")) && !written.some((column) => column.name === name)),
    scores,
    numericScores: scores.filter(({ type }) => isNumeric(type)),
    bindings,
    decisions: bindings.flatMap(({ spec }) => spec.decision ?? []),
    notable: notable(written.filter((column) => column !== time && column !== entity && !column.label), rolling),
  };
}

/** Orders columns for a table that cannot show all: first measures such as an amount, then the inputs of rolling features. */
function notable(columns, rolling) {
  const inputs = new Set(rolling?.features.flatMap((feature) => feature.of));
  const rank = ({ name, type }) => (isFloat(type) ? 0 : 2) + (inputs.has(name) ? 0 : 1);
  return columns.filter(({ type }) => type !== "bytes" && !isArray(type)).toSorted((a, b) => rank(a) - rank(b));
}

/** The map of this name among the definitions; undefined if there is none that the user may see. */
export function findMap({ maps, bindings }, name) {
  const map = maps.find((map) => map.name === name);
  return map && describe(map, bindings);
}
