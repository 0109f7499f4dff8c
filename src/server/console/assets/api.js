// Requests to the node that has served the page.

import { parse, stringify } from "./json.js";

const TOKEN = "embergrid.token";
/** The most bytes of an answer. A query without a limit must not fill the tab. */
const MAX_BYTES = 8 << 20;

/** The access token. It is in the storage of the tab, and leaves the browser only in the `authorization` header. */
export const token = {
  get: () => sessionStorage.getItem(TOKEN),
  set: (text) => sessionStorage.setItem(TOKEN, text),
  forget: () => sessionStorage.removeItem(TOKEN),
};

/** An error with a class of the HTTP API, or with the class `unreachable` if there was no answer. `change` is set if the request waits for a second approver. */
export class ApiError extends Error {
  constructor(kind, message, hint) {
    super(message);
    Object.assign(this, { kind, hint });
  }

  /** Whether the same request may succeed later. */
  get isTransient() {
    return !["invalid", "not_found", "conflict", "outdated", "queued", "denied", "unauthenticated"].includes(this.kind);
  }
}

/** A template tag that encodes its values as segments of a path. */
export function path(parts, ...segments) {
  // A browser resolves these, also if they are encoded, and would call another route.
  const odd = segments.map(String).find((segment) => ["", ".", ".."].includes(segment));
  if (odd !== undefined) throw new ApiError("invalid", `a browser cannot send "${odd}" as a name or key in a URL`, "use the command line instead");
  return String.raw(parts, ...segments.map(encodeURIComponent));
}

/** Calls a route under `/v1/`, and returns its JSON. Parameters that are null or undefined are left out. */
export async function request(method, route, { query = {}, body, signal, bearer = token.get() } = {}) {
  const url = new URL(`../v1/${route}`, location.href);
  url.search = new URLSearchParams(Object.entries(query).filter(([, value]) => value != null));
  const headers = bearer ? { authorization: `Bearer ${bearer}` } : {};
  const response = await fetch(url, { method, headers, body: stringify(body), signal, cache: "no-store" }).catch(() => {
    throw new ApiError("unreachable", "the node is not responding");
  });
  const text = await readText(response);
  if (response.ok) return text ? parse(text) : null;
  // A proxy answers in its own format.
  if (!response.headers.get("content-type")?.startsWith("application/json")) {
    throw new ApiError("unreachable", `the server returned HTTP status ${response.status}`);
  }
  const error = parse(text);
  throw Object.assign(new ApiError(error.class, error.error, error.hint), { change: error.change });
}

async function readText(response) {
  const [reader, decoder] = [response.body?.getReader(), new TextDecoder()];
  let [text, bytes] = ["", 0];
  while (reader) {
    const { done, value } = await reader.read().catch(() => {
      throw new ApiError("unreachable", "the response was interrupted", "if this was a query, run it in a terminal to see the error");
    });
    if (done) break;
    if ((bytes += value.length) > MAX_BYTES) {
      await reader.cancel();
      throw new ApiError("invalid", "the response is larger than the console's limit of 8 MiB", "add a `LIMIT`, or use the command line");
    }
    text += decoder.decode(value, { stream: true });
  }
  return text;
}

export const get = (route, signal, query) => request("GET", route, { signal, query });
export const post = (route, body, query) => request("POST", route, { body, query });

/** Runs a `SELECT`, and returns `columns` and `rows` as arrays. */
export const select = (statement, signal, parameters) => request("POST", "sql", { body: { statement, parameters }, signal });

/** The parameter for a value as the API returns it. Times and bytes are tagged, or they would be texts. */
export const parameter = (value, type) => (value != null && ["timestamp", "bytes"].includes(type) ? { [type]: value } : value);

/** The rows of a result as objects. */
export const records = ({ columns, rows }) => rows.map((row) => Object.fromEntries(columns.map(({ name }, at) => [name, row[at]])));
