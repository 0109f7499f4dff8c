import htm from "htm";
import { h } from "preact";

/** The template tag for markup. Values become text or attributes, never HTML. */
export const html = htm.bind(h);
