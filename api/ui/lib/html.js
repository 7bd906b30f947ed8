// The `html` template tag. Interpolated values become text nodes or properties, never markup.

import htm from "../vendor/htm.js";
import { h } from "../vendor/preact.js";

/** @typedef {import("../vendor/preact.js").ComponentChildren} View */

export const html = htm.bind(h);
