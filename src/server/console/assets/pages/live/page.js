// Live: a sample of the rows that are being written, and the distribution of their scores.

import { useState } from "preact/hooks";
import { useDefinitions } from "../../poll.js";
import { cli } from "../../quote.js";
import { href } from "../../route.js";
import { findMap } from "../../schema.js";
import { useSession } from "../../session.js";
import { html } from "../../ui/html.js";
import { Loaded, Needs, Page } from "../../ui/layout.js";
import { NoMap, NoMaps } from "../map/list.js";
import { Feed } from "./feed.js";
import { Histogram } from "./histogram.js";

export function Live({ params }) {
  const [{ may }, definitions] = [useSession(), useDefinitions()];
  const [isPaused, setPaused] = useState(false);
  const maps = definitions.data?.maps ?? [];
  const readable = maps.filter(({ name }) => may(`read:${name}`));
  const isScored = ({ name }) => definitions.data.bindings.some(({ spec }) => spec.map === name && spec.model);
  const name = params.map ?? (readable.find(isScored) ?? readable[0] ?? maps[0])?.name;
  const map = definitions.data && findMap(definitions.data, name);
  const tools = map && html`
    <select aria-label="Map" value=${name} onInput=${(event) => location.assign(href(["live"], { map: event.target.value }))}>
      ${maps.map(({ name }) => html`<option>${name}</option>`)}
    </select>
    <button onClick=${() => setPaused(!isPaused)}>${isPaused ? "Resume" : "Pause"}</button>`;
  const content = () => {
    if (!map) return name ? html`<${NoMap} name=${name} />` : html`<${NoMaps} />`;
    return html`
      <${Needs} key=${name} grant="read:${name}" to="see these rows">
        ${map.numericScores.length > 0 && html`<${Histogram} map=${map} params=${params} isPaused=${isPaused} />`}
        <${Feed} map=${map} where=${params.where} isPaused=${isPaused} />
      <//>`;
  };
  return html`
    <${Page} title="Live" tools=${tools} commands=${map ? [cli("subscribe", [name], { where: params.where, "no-snapshot": true })] : [cli("map list")]}>
      <${Loaded} poll=${definitions}>${content}<//>
    <//>`;
}
