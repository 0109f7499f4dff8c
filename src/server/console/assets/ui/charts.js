// Line charts, drawn by uPlot, and horizontal bars.

import { useEffect, useRef } from "preact/hooks";
import { rounded } from "../format.js";
import { html } from "./html.js";

/** It has enough contrast in both themes. */
const COLOUR = "#ea580c";
const GRID = { stroke: "#8883", width: 1 };
const FONT = "11px system-ui, sans-serif";

/** Whether an axis for these numbers has ticks that floats can tell apart. uPlot would otherwise count them without end. */
export function isPlottable(values) {
  const [min, max] = values.reduce(([min, max], value) => [Math.min(min, value), Math.max(max, value)], [Infinity, -Infinity]);
  const size = Math.max(Math.abs(min), Math.abs(max));
  return size < 1e15 && (min === max || max - min > Math.max(size * 1e-10, 1e-10));
}

/**
 * One series. `data` is its ascending x values, in seconds if `isTime`, and its y values; `names` names both. A `scatter` chart has
 * no line. A `compact` one has no legend and no x axis, and begins at zero.
 */
export function LineChart({ label, names, data, isTime, format = rounded, compact = false, scatter = false }) {
  const [element, chart] = [useRef(null), useRef(null)];
  useEffect(() => {
    const target = element.current;
    const size = () => ({ width: target.clientWidth, height: compact ? 84 : 260 });
    const plot = new uPlot({ ...size(), ...options(target, { names, isTime, format, compact, scatter }) }, data, target);
    const [resized, scheme] = [new ResizeObserver(() => plot.setSize(size())), matchMedia("(prefers-color-scheme: dark)")];
    const listening = new AbortController();
    resized.observe(target);
    scheme.addEventListener("change", () => plot.redraw(), { signal: listening.signal });
    addEventListener("themechange", () => plot.redraw(), { signal: listening.signal });
    chart.current = plot;
    return () => (resized.disconnect(), listening.abort(), plot.destroy());
  }, [...names, isTime, scatter]);
  useEffect(() => chart.current.setData(data), [data]);
  return html`<div class="chart" ref=${element} role="img" aria-label=${label} />`;
}

function options(target, { names: [x, y], isTime, format, compact, scatter }) {
  const axis = { stroke: () => getComputedStyle(target).color, font: FONT, grid: GRID, ticks: { show: false } };
  const style = compact ? { fill: `${COLOUR}1f`, points: { show: false } } : scatter && { paths: () => null, points: { show: true, size: 5, fill: COLOUR } };
  return {
    tzDate: (seconds) => uPlot.tzDate(new Date(seconds * 1000), "UTC"),
    legend: { show: !compact },
    cursor: { show: !compact },
    padding: compact ? [8, 0, 6, 0] : [12, 32, 0, 0],
    scales: { x: { time: isTime }, y: compact ? { range: (_, __, max) => [0, 1.1 * max || 1] } : {} },
    series: [{ label: x, ...(isTime && { value: "{YYYY}-{MM}-{DD} {HH}:{mm}:{ss}" }) }, { label: y, stroke: COLOUR, width: 1.75, ...style }],
    axes: [{ ...axis, show: !compact, ...(isTime && { space: 90, values: "{HH}:{mm}:{ss}\n{YYYY}-{MM}-{DD}" }) }, { ...axis, size: compact ? 54 : 72, space: 28, values: (_, ticks) => ticks.map((tick) => format(tick)) }],
  };
}

/** Bars from a common zero. Each has a `name`, a `value`, its `text`, and optionally a `detail`. Negative ones go left, in blue. */
export function Bars({ bars }) {
  const values = bars.map((bar) => bar.value).filter(Number.isFinite);
  const [min, max] = [Math.min(0, ...values), Math.max(0, ...values)];
  const width = (value) => `${(100 * value) / (max - min || 1)}%`;
  const bar = ({ name, value, text, detail }) => html`
    <li>
      <span class="name">${name}</span>
      <span class="track" aria-hidden="true">
        ${Number.isFinite(value) && html`<span class=${value < 0 ? "negative" : ""} style=${{ left: width(Math.min(0, value) - min), width: width(Math.abs(value)) }} />`}
      </span>
      <span class="figure">${text}</span>
      ${detail && html`<small>${detail}</small>`}
    </li>`;
  return html`<ul class="bars">${bars.map(bar)}</ul>`;
}
