// Quoting for SQL and for a POSIX shell.

/** Words that the parser would not take for a name. Quoting more than these does no harm. */
const KEYWORDS = new RegExp(
  "^(all|and|any|array|as|asc|between|by|case|cast|ceil|convert|current_\\w+|desc|distinct|else|end|exists|extract|false|floor|from|group|" +
    "having|in|interval|is|lateral|like|limit|localtime\\w*|not|null|offset|on|or|order|overlay|position|select|session_user|some|struct|" +
    "substr\\w*|table|then|top|trim|true|union|unnest|user|values|when|where|with)$",
  "i",
);

export const identifier = (name) => (/^[a-z_]\w*$/i.test(name) && !KEYWORDS.test(name) ? name : `"${name.replaceAll('"', '""')}"`);

/** A SQL literal for a value as the API returns it. It is for texts that people edit; the console's own requests use parameters. */
export function literal(value, type) {
  if (type === "bytes") return `X'${Array.from(fromBase64(value), (byte) => byte.toString(16).padStart(2, "0")).join("")}'`;
  if (typeof value !== "string") return String(value);
  return `${type === "timestamp" ? "TIMESTAMP " : ""}'${value.replaceAll("'", "''")}'`;
}

export const fromBase64 = (text) => Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0));

function word(value) {
  const text = String(value);
  if (/^[\w@%+:,./=-]+$/.test(text)) return text;
  return text.includes("'") && !/["$`\\!]/.test(text) ? `"${text}"` : `'${text.replaceAll("'", "'\\''")}'`;
}

/** A command line for this node. An option is a flag if it is true, repeated if it is an array, and left out if it is null or false. */
export function cli(command, operands = [], options = {}) {
  const address = `${location.hostname}:${location.port || (location.protocol === "https:" ? 443 : 80)}`;
  const addr = ["127.0.0.1:7700", "localhost:7700"].includes(address) ? null : address;
  const flags = Object.entries({ ...options, addr }).flatMap(([name, values]) =>
    [values].flat().flatMap((value) => {
      if (value == null || value === false) return [];
      const flag = `--${name.replaceAll("_", "-")}`;
      return value === true ? flag : `${flag}${String(value).startsWith("-") ? "=" : " "}${word(value)}`;
    }),
  );
  const words = operands.map(word);
  const hasDash = operands.some((operand) => String(operand).startsWith("-"));
  return ["embergrid", command, ...(hasDash ? [...flags, "--", ...words] : [...words, ...flags])].join(" ");
}

/** The `curl` command for a route that no other command covers. */
export function curl(route, hasUsers) {
  const header = hasUsers ? ' -H "authorization: Bearer $EMBERGRID_TOKEN"' : "";
  return `curl -s${header} ${word(new URL(`../v1/${route}`, location.href))}`;
}
