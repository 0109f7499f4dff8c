// The user's draft of a binding's rules, and the node's check of it.

import { useEffect, useState } from "preact/hooks";
import { path, request } from "../../api.js";
import { usePoll } from "../../poll.js";
import { useStored } from "../../session.js";

/** The pause in typing after which the draft is checked, in milliseconds. */
const TYPING_MS = 300;

const rulesOf = ({ rules, otherwise, fallback }) => ({ rules: rules.map(({ name, when, then }) => ({ name, when, then })), otherwise, fallback });
export const areEqual = (one, other) => JSON.stringify(rulesOf(one)) === JSON.stringify(rulesOf(other));

/**
 * - `draft`: `rules`, `otherwise`, `fallback`, and the stable `revision` that it began with. Without edits it follows the binding.
 * - `isEdited`; `isOutdated`: another revision has become stable since the first edit.
 * - `edit(changes)`, `discard()`.
 */
export function useDraft({ name, spec: { decision }, status: { revision } }) {
  const [stored, store] = useStored(`draft.${name}`);
  const isEdited = Boolean(stored) && !areEqual(stored, decision);
  // The draft has been rolled out, or its edits were undone.
  useEffect(() => void (stored && !isEdited && store(null)), [stored, isEdited]);
  const draft = isEdited ? stored : { ...rulesOf(decision), revision };
  return { draft, isEdited, isOutdated: draft.revision !== revision, edit: (changes) => store({ ...draft, ...changes }), discard: () => store(null) };
}

/** Returns the last `result` of the check, `error` if it has failed, and `file` if the draft as it is now has passed. */
export function useCheck(binding, draft, isOutdated) {
  const text = JSON.stringify(draft);
  const [settled, setSettled] = useState(text);
  const [result, setResult] = useState(null);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(text), TYPING_MS);
    return () => clearTimeout(timer);
  }, [text]);
  const isSettled = settled === text && !isOutdated;
  const { data, error } = usePoll(isSettled && ((signal) => request("POST", path`bindings/${binding}/draft`, { body: draft, signal })), [settled]);
  useEffect(() => void (data && setResult(data)), [data]);
  return { result: data ?? result, error, file: data?.errors.length === 0 ? data.file : null };
}
