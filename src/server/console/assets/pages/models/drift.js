// Drift by feature.

import { get, path, request } from "../../api.js";
import { count, percent, UNKNOWN } from "../../format.js";
import { usePoll } from "../../poll.js";
import { cli } from "../../quote.js";
import { Action } from "../../ui/action.js";
import { html } from "../../ui/html.js";
import { Badge, Card, Loaded, Meter, useShowAll, Warnings } from "../../ui/layout.js";
import { Table } from "../../ui/table.js";

/** The PSI above which a shift is commonly read as moderate, and as major. */
const [MODERATE, MAJOR] = [0.1, 0.25];
const FIRST_ROWS = 8;

const toneOf = (psi) => (psi > MAJOR ? "bad" : psi > MODERATE ? "warn" : "good");

const COLUMNS = [
  { title: "Feature", cell: ({ name, kind }) => html`${name} ${kind === "score" && html`<${Badge}>score<//>`}` },
  { title: "PSI", cell: ({ psi }) => (psi == null ? UNKNOWN : html`<${Meter} share=${psi / (psi + 2 * MAJOR)} tone=${toneOf(psi)} />${psi.toFixed(3)}`) },
  { title: "Shift", cell: ({ psi }) => (psi == null ? UNKNOWN : psi > MODERATE ? html`<${Badge} tone=${toneOf(psi)}>${psi > MAJOR ? "major" : "moderate"}<//>` : "little") },
  { title: "KS", kind: "number", cell: ({ ks }) => ks?.toFixed(3) ?? UNKNOWN },
  { title: "Null lately", kind: "number", cell: (variable) => percent(variable.recent_null_ratio) },
  { title: "Null in the reference", kind: "number", cell: (variable) => percent(variable.reference_null_ratio) },
];

export function Drift({ binding: { name, spec, status } }) {
  const poll = usePoll((signal) => get(path`bindings/${name}/drift`, signal), [status.revision], 5000);
  const [showsAll, toggle] = useShowAll();
  const note = poll.data && `${count(poll.data.rows)} writes of the last 24 hours against ${count(poll.data.reference_rows)} reference rows, the largest shift first.`;
  const setReference = html`
    <${Action} small grant=${[`admin:${spec.map}`, `read:${spec.map}`]} tone="danger" label="Set reference" title="Take stored rows as the reference?"
      text="They replace the present reference of this binding and model version, and the counts of recent writes start again. It needs 1,000 rows."
      fields=${[{ name: "where", label: "SQL condition", value: "true" }]} command=${({ where }) => cli("binding drift", [name], { "set-reference": true, where })}
      run=${async (query) => void (await request("PUT", path`bindings/${name}/reference`, { query }))} />`;
  return html`
    <${Card} title="Drift by feature" note=${note} tools=${setReference}>
      <${Loaded} poll=${poll} tone="warn">${({ variables, warnings }) => html`
        <${Warnings} of=${warnings} />
        <${Table} label="Drift" columns=${COLUMNS} rows=${variables.toSorted((a, b) => b.psi - a.psi).slice(0, showsAll ? undefined : FIRST_ROWS)} empty="The model has no features." />
        ${variables.length > FIRST_ROWS && html`<div>${toggle(variables.length)}</div>`}`}
      <//>
    <//>`;
}
