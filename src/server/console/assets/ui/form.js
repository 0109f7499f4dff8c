// Controls that several forms use.

import { html } from "./html.js";

/** A labelled list. An option is a text, or a pair of value and text. */
export function Choice({ label, value, options, onChange }) {
  const option = (one) => html`<option value=${[one].flat()[0]}>${[one].flat().at(-1)}</option>`;
  return html`<label>${label}<select value=${value} onChange=${(event) => onChange(event.target.value)}>${options.map(option)}</select></label>`;
}

/** `wanted` if it is among the options, and otherwise the first. */
export const oneOf = (options, wanted) => (options.includes(wanted) ? wanted : options[0]);
