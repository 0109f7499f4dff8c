// Polling. The console opens no event stream: over HTTP/1.1, six of them would block every other request to the node.

/**
 * Runs `task(signal)` now, and then `everyMs` after each start, but never twice at once, and not while the tab is hidden.
 * The task may return false to end it, or a number of milliseconds to wait in addition. Returns a function that aborts it.
 */
export function repeat(task, everyMs) {
  const stop = new AbortController();
  (async () => {
    while (!stop.signal.aborted) {
      const due = sleep(everyMs);
      // A signal for each run, so that the requests leave no listeners on one that lives long.
      const run = new AbortController();
      stop.signal.onabort = () => run.abort();
      const next = await task(run.signal);
      if (next === false) return;
      await Promise.all([due, next && sleep(next)]);
      while (document.hidden) await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    }
  })();
  return () => stop.abort();
}

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
