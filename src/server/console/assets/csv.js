// Results as CSV files (RFC 4180).

import { exact } from "./format.js";

/** A spreadsheet would run a text that begins with one of these as a formula. */
const FORMULA = /^[=+\-@\t\r]/;

/** An empty cell is null, and `""` an empty text. */
function cell(value) {
  if (value == null) return "";
  const text = typeof value === "string" && FORMULA.test(value) && value !== "-Infinity" ? `'${value}` : exact(value);
  return text === "" || /[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/** Saves the result of a `SELECT` as the file `NAME.csv`. */
export function saveCsv(name, { columns, rows }) {
  const lines = [columns.map((column) => column.name), ...rows].map((row) => `${row.map(cell).join(",")}\r\n`);
  const url = URL.createObjectURL(new Blob(lines, { type: "text/csv;charset=utf-8" }));
  Object.assign(document.createElement("a"), { href: url, download: `${name}.csv` }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}
