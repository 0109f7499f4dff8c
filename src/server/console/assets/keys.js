// Keyboard shortcuts.

import { useLayoutEffect } from "preact/hooks";

/** Calls `actions[key]()` for a single key, except in a field or a dialog. A key that is held down acts once. Escape leaves a field. */
export function useKeys(actions) {
  useLayoutEffect(() => {
    function onKey(event) {
      const isTyping = event.target.closest?.("input, textarea, select, dialog");
      if (isTyping && event.key === "Escape" && !event.target.closest("dialog")) event.target.blur();
      if (isTyping || event.repeat || event.ctrlKey || event.metaKey || event.altKey || !actions[event.key]) return;
      event.preventDefault();
      actions[event.key]();
    }
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  });
}
