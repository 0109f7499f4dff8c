// A map: a query box, a way to one row, and the schema.

import { bytes, plural, time } from "../../format.js";
import { useDefinitions } from "../../poll.js";
import { cli } from "../../quote.js";
import { href, rowHref } from "../../route.js";
import { findMap } from "../../schema.js";
import { html } from "../../ui/html.js";
import { Card, Facts, Loaded, Message, Needs, Page } from "../../ui/layout.js";
import { Table } from "../../ui/table.js";
import { FindEntity } from "../entity.js";
import { NoMap, useRowCounts } from "./list.js";
import { examples, Query } from "./query.js";

export function MapPage({ name, params }) {
  const definitions = useDefinitions();
  const map = definitions.data && findMap(definitions.data, name);
  const statement = map && (params.sql ?? examples(map)[0].sql);
  const content = () => !map ? html`<${NoMap} name=${name} />` : html`
    <${Needs} grant="read:${name}" to="query this map"><${Query} map=${map} statement=${statement} view=${params.view} /><//>
    <${Schema} map=${map} />`;
  return html`
    <${Page} title=${name} parents=${[["Maps", "#/maps"]]} tools=${map && html`<${FindEntity} map=${map} /><${FindRow} map=${map} />`}
      commands=${map ? [cli("sql", [statement]), cli("get", ["map", name])] : []}>
      <${Loaded} poll=${definitions}>${content}<//>
    <//>`;
}

function FindRow({ map }) {
  const submit = (event) => (event.preventDefault(), location.assign(rowHref(map.name, event.target.elements.key.value)));
  return html`
    <form class="inline" onSubmit=${submit}>
      <input class="key" name="key" required aria-label="Key of a row" placeholder="Key (${map.key.name})" autocomplete="off" />
      <button>Open row</button>
    </form>`;
}

function Schema({ map }) {
  const { ttl, max_idle: maxIdle, max_memory: maxMemory } = map.spec;
  const facts = [
    [map.archive ? "Rows in memory" : "Rows", useRowCounts([map.name])(map.name)],
    ["Key", `${map.key.name} (${map.key.type ?? "any type"})`],
    map.entity && ["Partitioned by", map.entity.name],
    ttl && ["Time to live (TTL)", ttl],
    maxIdle && ["Expires if idle for", maxIdle],
    maxMemory && ["Memory limit", maxMemory],
    ...(map.archive ? archiveFacts(map.archive) : []),
    ["Writes", html`<a href=${href(["live"], { map: map.name })}>Watch live</a>`],
  ];
  const columns = [
    { title: "Column", cell: ({ name }) => name },
    { title: "Type", cell: ({ type }) => html`<code>${type}</code>` },
    { title: "Source", kind: "text", cell: ({ source }) => source },
  ];
  const rows = [
    ...map.written.map((column) => ({ ...column, source: writtenSource(column) })),
    ...map.derived.map((column) => ({ ...column, source: derivedSource(map.spec, column) })),
    ...map.scores.map((column) => ({ ...column, source: scoreSource(map.bindings, column) })),
  ];
  return html`
    <${Card} title="Schema">
      <${Facts} of=${facts.filter(Boolean)} />
      <${Table} label="Columns" columns=${columns} rows=${rows} empty="This is a plain map. Its values are raw bytes, so it has no columns." />
    <//>`;
}

function archiveFacts(archive) {
  return [
    ["Archive", `${plural(archive.events, "event")} in ${plural(archive.files, "file")} (${bytes(archive.bytes)})`],
    archive.oldest && ["Archived event times", `${time(archive.oldest)} to ${time(archive.newest)}`],
    archive.error && ["Archive error", html`<${Message} text=${archive.error} />`],
    archive.warning && ["Archive warning", html`<${Message} text=${archive.warning} />`],
  ];
}

function writtenSource({ label, nullable, min, max }) {
  return ["your column", label ? "label" : nullable && "nullable", min != null && `at least ${min}`, max != null && `at most ${max}`].filter(Boolean).join(", ");
}

function derivedSource({ rolling, context, computed }, { name }) {
  const expression = computed?.find((column) => column.name === name)?.expr;
  if (expression) return html`computed: <code>${expression}</code>`;
  for (const { entity, read_by: readBy, features } of [rolling ?? [], context?.windows ?? []].flat()) {
    const feature = features.find((one) => one.name === name);
    const { over, where } = feature ?? {};
    if (feature) return html`<code>${aggregateCall(feature)}</code> by ${entity} over ${over}${readBy && `, read by ${readBy}`}${where && html`, where <code>${where}</code>`}`;
  }
  const lookup = context?.lookups?.find((one) => name === one.name || one.columns?.some((column) => name === `${one.name}_${column}`));
  if (!lookup) return "computed by Embergrid";
  const other = lookup.map ?? lookup.windows.split(".")[0];
  return html`looked up in <a href=${href(["maps", other])}>${lookup.map ?? lookup.windows}</a>`;
}

/** A feature's aggregate with its arguments, such as `quantile(temp, q = 0.95)`. */
function aggregateCall({ agg, of = "*", against, n, pad, q, half_life, events }) {
  const named = Object.entries({ against, n, pad, q, half_life, events }).filter(([, value]) => value != null);
  return `${agg}(${[of, named.map(([key, value]) => `${key} = ${value}`)].flat().join(", ")})`;
}

function scoreSource(bindings, { name }) {
  for (const { name: binding, spec } of bindings) {
    const roles = [[spec.decision?.column, "decision"], [spec.decision?.rule_column, "rule"], [spec.reasons?.column, "reasons"]];
    const role = Object.hasOwn(spec.outputs ?? {}, name) ? "score" : roles.find(([column]) => column === name)?.[1];
    if (role) return html`${role} of the binding <a href=${href(["bindings", binding])}>${binding}</a>`;
  }
  return "score";
}
