// What-if: scores the row again with changed values, by a dry run. The changes are in the URL, as JSON of texts and nulls.

import { useEffect, useState } from "preact/hooks";
import { ApiError, path, request } from "../../api.js";
import { exact } from "../../format.js";
import { parse, parseInteger, stringify } from "../../json.js";
import { usePoll } from "../../poll.js";
import { cli } from "../../quote.js";
import { setParams } from "../../route.js";
import { isArray, isFloat, isInteger } from "../../schema.js";
import { html } from "../../ui/html.js";
import { Card, Command, Loaded, Notice, Warnings } from "../../ui/layout.js";
import { resultColumns, Table, valueColumn } from "../../ui/table.js";

export function WhatIf({ map, stored, change }) {
  const [edits, setEdits] = useState(() => readChange(change) ?? {});
  useEffect(() => setEdits(readChange(change) ?? {}), [change]);
  const poll = usePoll(change && ((signal) => dryRun(map, stored, readChange(change), signal)), [change, exact(stored.version)]);

  const textOf = (name) => (stored.row[name] == null ? null : exact(stored.row[name]));
  const edit = (name, text) => setEdits(Object.fromEntries([...Object.entries(edits), [name, text]].filter(([name, text]) => text !== textOf(name))));
  const submit = (event) => (event.preventDefault(), stringify(edits) === change ? poll.reload() : setParams({ change: stringify(edits) }, { replace: true }));
  const reset = () => (setEdits({}), setParams({ change: null }, { replace: true }));
  // The affinity is part of the key, and no model reads a label.
  const editable = [...new Set([...map.notable, ...map.written])].filter((column) => column !== map.entity && !column.label);
  const field = (column) => {
    const isEdited = Object.hasOwn(edits, column.name);
    return html`<${Field} column=${column} text=${isEdited ? edits[column.name] : textOf(column.name)} isEdited=${isEdited} onEdit=${(text) => edit(column.name, text)} />`;
  };
  const note = `Change a value to see how the current model and rules would score the row. Nothing is stored.${map.spec.rolling ? " Rolling features keep their stored values, unless you change the column that they are grouped by." : ""}`;
  return html`
    <${Card} title="What if?" note=${note}>
      <form class="stack" onSubmit=${submit}>
        <div class="fields">${editable.map(field)}</div>
        <div class="tools"><button class="primary">Score again</button><button type="button" onClick=${reset}>Reset</button></div>
      </form>
      <div role="status">${change && html`<${Loaded} poll=${poll}>${(tried) => html`<${Comparison} map=${map} stored=${stored} ...${tried} />`}<//>`}</div>
    <//>`;
}

function Field({ column: { name, type, nullable }, text, isEdited, onEdit }) {
  const id = `field-${name}`;
  const onInput = (event) => onEdit(event.target.value);
  const input = type === "bool"
    ? html`<select id=${id} disabled=${text === null} value=${text ?? ""} onInput=${onInput}><option hidden /><option>true</option><option>false</option></select>`
    : html`<input id=${id} disabled=${text === null} value=${text ?? ""} onInput=${onInput} autocomplete="off" spellcheck=${false} />`;
  const toggle = (event) => onEdit(event.target.checked ? null : type === "bool" ? "false" : "");
  return html`
    <div class="field ${isEdited ? "edited" : ""} ${type === "timestamp" ? "wide" : ""}">
      <label for=${id}>${name}</label>
      ${nullable && html`<label class="check"><input type="checkbox" aria-label="${name} is null" checked=${text === null} onInput=${toggle} />null</label>`}
      ${input}
    </div>`;
}

/** Null if the text is malformed. */
function readChange(text) {
  try {
    return Object.fromEntries(Object.entries(parse(text ?? "{}")).map(([name, value]) => [name, value === null ? null : exact(value)]));
  } catch {
    return null;
  }
}

async function dryRun(map, { key, affinity, row }, edits, signal) {
  if (!edits) throw new ApiError("invalid", "this link is incomplete or damaged", "reset the form");
  const unknown = Object.keys(edits).find((name) => !map.written.some((column) => column.name === name && !column.label));
  if (unknown) throw new ApiError("invalid", `the column \`${unknown}\` cannot be changed`, "reset the form");
  const entry = (column) => [column.name, Object.hasOwn(edits, column.name) ? typed(column, edits[column.name]) : row[column.name]];
  const body = Object.fromEntries(map.written.filter(({ label }) => !label).map(entry));
  const result = await request("POST", path`maps/${map.name}/rows/${key}/predict`, { query: { affinity }, body, signal });
  return { result, command: cli("map put", [map.name, key, stringify(body)], { affinity, "dry-run": true }) };
}

/** The JSON value for the text of a field. The node checks ranges, times and base64. */
function typed({ name, type }, text) {
  const reject = (expected) => new ApiError("invalid", `\`${name}\` must be ${expected}, not "${text}"`);
  if (text === null) return null;
  if (isFloat(type)) {
    if (["NaN", "Infinity", "-Infinity"].includes(text.trim())) return text.trim();
    if (/^[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?$/i.test(text.trim()) && Number.isFinite(Number(text))) return Number(text);
    throw reject("a number such as 12.5");
  }
  try {
    if (isInteger(type)) return parseInteger(text);
    return type === "bool" || isArray(type) ? parse(text) : text;
  } catch {
    throw reject(isInteger(type) ? "an integer" : type === "bool" ? "true or false" : arrayExample(type));
  }
}

const arrayExample = (type) => (type === "list<str>" ? 'an array such as ["a", "b"]' : "an array of numbers");

function Comparison({ map, stored, result, command }) {
  const values = ({ row }) => row;
  const models = ({ lineage }) => lineage.filter((from) => from.model_version > 0).map((from) => `${from.model}@${from.model_version}`).join(", ");
  const changed = map.written.filter(({ name, label }) => !label && exact(stored.row[name]) !== exact(result.row[name]));
  const columns = [
    { title: "Row", cell: (one) => (one === stored ? "As stored" : html`<strong>Scored again</strong>`) },
    ...resultColumns(map, values),
    ...map.decisions.flatMap(({ rule_column: name }) => (name ? valueColumn({ name }, values) : [])),
    ...changed.map((column) => valueColumn(column, values)),
    ...(map.bindings.some(({ spec }) => spec.model) ? [{ title: "model", cell: models }] : []),
  ];
  const frozen = changed.flatMap(({ name }) => frozenReaders(map, name));
  return html`
    <${Table} stacks label="Stored and new result" columns=${columns} rows=${[stored, result]} />
    ${frozen.length > 0 && html`<${Notice} tone="warn">This test does not recompute ${[...new Set(frozen)].join(", ")}, so a real write with these values could get a different result.<//>`}
    <${Warnings} of=${(result.unscored ?? []).map(({ reason }) => reason)} />
    <${Command} text=${command} />`;
}

/** The parts of a map that depend on a row's own value in this column, and that a dry run of a stored row does not compute again. */
function frozenReaders({ spec: { rolling, context }, decisions }, column) {
  if (!rolling) return [];
  if (column === rolling.time) return ["the rolling features"];
  // A new decision reads `unseen` again.
  if (decisions.length > 0) return [];
  const isRead = (expression = "") => expression.split(/\W+/).includes(column) || expression.includes(`"${column}"`);
  const windows = context?.windows ?? [];
  return [rolling, ...windows].flatMap(({ features }) => features).filter(({ agg, of }) => agg === "unseen" && isRead(of)).map(({ name }) => name);
}
