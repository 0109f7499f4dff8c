// Consecutive samples of a map's writes, which the nodes take.

import { useRef } from "preact/hooks";
import { get, path } from "../../api.js";
import { usePoll } from "../../poll.js";

/** The first sample reaches back as far as the API allows, so that a quiet map shows something. */
const FIRST_WINDOW_MS = 3_600_000;

/**
 * Samples every second, each time the writes since the last: up to `firstSize` rows, and then `size`.
 * `add(state, sample)` folds them into the state, which begins as `initial`. The poll's data has `state`, `warnings`, and `since`,
 * the time to which the first sample has reached back.
 */
export function useSamples(map, { query, firstSize, size, isPaused, initial, add }) {
  const last = useRef({ state: initial, warnings: [], at: null });
  const paused = useRef(isPaused);
  paused.current = isPaused;
  async function load(signal) {
    const [before, at] = [last.current, performance.now()];
    if (paused.current && before.at != null) return before;
    const window = before.at == null ? { window_ms: FIRST_WINDOW_MS, size: firstSize } : { window_ms: Math.min(Math.ceil(at - before.at), FIRST_WINDOW_MS), size };
    const sample = await get(path`maps/${map}/sample`, signal, { ...query, ...window });
    return (last.current = { state: add(before.state, sample), warnings: sample.warnings, since: before.since ?? sample.since, at });
  }
  return usePoll(load, [], 1000);
}
