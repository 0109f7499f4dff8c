// The recent jobs of all kinds.

import { get, path, post } from "../../api.js";
import { count, seconds } from "../../format.js";
import { usePoll } from "../../poll.js";
import { cli } from "../../quote.js";
import { href } from "../../route.js";
import { useSession } from "../../session.js";
import { Action } from "../../ui/action.js";
import { html } from "../../ui/html.js";
import { Badge, Card, Loaded, Meter } from "../../ui/layout.js";
import { Table } from "../../ui/table.js";

const TONES = { done: "good", running: "warn", failed: "bad" };

const COLUMNS = [
  { title: "Job", cell: ({ job }) => job },
  { title: "Map", cell: ({ map }) => html`<a href=${href(["maps", map])}>${map}</a>` },
  { title: "Task", kind: "text", cell: task },
  { title: "State", cell: ({ state, stage }) => html`<${Badge} tone=${TONES[state]}>${state}<//> ${state === "running" && stage}` },
  { title: "Rows", cell: progress },
  { title: "Duration", kind: "number", cell: (job) => seconds(job.seconds) },
  { kind: "actions", cell: actions },
];

export function Jobs() {
  const poll = usePoll((signal) => get("jobs", signal), [], 2000);
  const empty = useSession().may("admin:*")
    ? html`No jobs have run recently. Use <code>embergrid job</code> to score, backfill or update stored rows.`
    : html`There are no jobs that you can see. To see the jobs of a map, you need the grant <code>admin:MAP</code>.`;
  return html`
    <${Card} title="Recent jobs">
      <${Loaded} poll=${poll}>${({ jobs }) => html`<${Table} stacks label="Jobs" columns=${COLUMNS} rows=${jobs.toReversed()} rowKey=${({ job }) => job} empty=${empty} />`}<//>
    <//>`;
}

const WORK = {
  score: ({ binding }) => `score with the binding ${binding}`,
  backtest: ({ binding }) => `backtest of ${binding}`,
  compaction: () => "free the memory of dropped columns",
  recall: () => "apply queued labels to archived rows",
  backfill: ({ recompute }) => (recompute ? "recompute the rolling features" : "backfill"),
  update: ({ update, processor }) => (processor ? `run ${processor}` : html`update <code>${update}</code>`),
  rebuild: ({ rebuilds }) => `rebuild the rolling features per ${rebuilds.join(", ")}`,
  erasure: ({ erasure }) => (erasure?.entities.length ? `erase by ${erasure.entities.join(", ")}` : "erase"),
  verification: () => "verify the features",
};

/** One note for each feature in which a verification has found differences. */
function differences({ state, verification }) {
  if (!verification || state !== "done") return [];
  const differing = verification.features.filter(({ differing }) => differing > 0);
  if (!differing.length) return ["no differences found"];
  return differing.map(({ feature, check, differing, compared }) => `${feature} (${check}): ${count(differing)} of ${count(compared)} values differ`);
}

function task(job) {
  const { where, decide_again, include_decided, started_by, user, reason, rejection, erasure } = job;
  const unreached = (erasure?.unreached ?? []).map(({ note }) => `not erased: ${note}`);
  const notes = [started_by && `started by ${started_by}`, user && user !== started_by && `resumed by ${user}`, reason, rejection, ...unreached, ...differences(job)];
  return html`${WORK[job.kind](job)}${where && html` where <code>${where}</code>`}${decide_again && ", and recompute decisions"}${include_decided && ", including rows that have a decision"}${notes.map((text) => text && html`<div class="muted">${text}</div>`)}`;
}

function progress({ map, state, done, total, rejected, kept_for_decisions: kept, uncounted_rows: uncounted, archived_read: read, archived_total: archived }) {
  if (done == null) return html`<span class="null">needs read:${map}</span>`;
  return html`<${Meter} share=${state === "done" ? 1 : done / (total || 1)} />${count(done)} of ${count(total)}${archived > 0 && `, ${count(read)} of ${count(archived)} archived rows read`}${rejected > 0 && `, ${count(rejected)} rejected`}${kept > 0 && `, ${count(kept)} not rescored because a decision or a window has used their score`}${uncounted > 0 && `, ${count(uncounted)} corrected (rebuild the rolling features to include the corrections)`}`;
}

function actions({ job, map, state, backtest }) {
  const action = (verb, label, text, tone) => html`
    <${Action} small grant=${backtest ? [] : `admin:${map}`} label=${label} tone=${tone} title="${label.split(" ")[0]} job ${job}?" text=${text}
      command=${() => cli(`job ${verb}`, [job])} run=${async () => void (await post(path`jobs/${job}/${verb}`))} />`;
  return [
    state === "running" && action("pause", "Pause", "The job keeps its progress, and you can resume it later."),
    state === "paused" && action("resume", "Resume", "The job continues where it stopped."),
    ["running", "paused"].includes(state) && action("cancel", "Cancel job", "You cannot resume a cancelled job. Changes that the job has already made are not undone.", "danger"),
  ];
}
