// Routes are in the URL's fragment, which a browser does not send: keys and statements stay out of the logs of proxies.

import { useEffect, useState } from "preact/hooks";

/** The link to a path, such as `["maps", "payments"]`. Parameters that are null or undefined are left out. */
export function href(path, params = {}) {
  const query = String(new URLSearchParams(Object.entries(params).filter(([, value]) => value != null)));
  return `#/${path.map(encodeURIComponent).join("/")}${query && "?"}${query}`;
}

export const rowHref = (map, key, affinity) => href(["maps", map, "row"], { key, affinity });

/** Changes parameters of the present route. With `replace`, it adds no entry to the browser's history. */
export function setParams(changes, { replace = false } = {}) {
  const { path, params } = current();
  const link = href(path, { ...params, ...changes });
  if (replace) location.replace(link);
  else location.assign(link);
}

export function useRoute() {
  const [route, setRoute] = useState(current);
  useEffect(() => {
    addEventListener("hashchange", () => setRoute(current()));
    setRoute(current());
  }, []);
  return route;
}

function current() {
  const [, path, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/s);
  return { path: path.split("/").filter(Boolean).map(decode), params: Object.fromEntries(new URLSearchParams(query)) };
}

function decode(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}
