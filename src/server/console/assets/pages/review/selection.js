// The SQL of a review. A selection has `map`, `decision`, `outcome`, `label` and `order`.

import { identifier, literal } from "../../quote.js";

/** The number of cases that are loaded at once. */
export const BATCH = 50;

/** The orders of a map's queue, by their names in the URL. */
export function orders({ time, numericScores: [score] }) {
  const by = (column, title, direction) => ({ title, sql: `${identifier(column.name)} ${direction} NULLS LAST, __key` });
  return {
    ...(time && { oldest: by(time, "Oldest first", "ASC"), newest: by(time, "Newest first", "DESC") }),
    ...(score && { highest: by(score, `Highest ${score.name} first`, "DESC"), lowest: by(score, `Lowest ${score.name} first`, "ASC") }),
    ...(!time && !score && { key: { title: "By key", sql: "__key" } }),
  };
}

export function unlabelled({ map, decision, outcome, label }) {
  return `FROM ${identifier(map.name)} WHERE ${identifier(decision.column)} = ${literal(outcome, "str")} AND ${identifier(label.name)} IS NULL`;
}

export function statement(selection, limit = BATCH) {
  const { map, decision, order } = selection;
  const columns = [map.key, map.entity, map.time, { name: decision.column }, decision.rule_column && { name: decision.rule_column }, ...map.numericScores.slice(0, 3), ...map.notable.slice(0, 8)];
  const list = [...new Set(columns.filter(Boolean).map(({ name }) => identifier(name)))].join(", ");
  return `SELECT ${list} ${unlabelled(selection)} ORDER BY ${orders(map)[order].sql} LIMIT ${limit}`;
}
