// Numbers, sizes, durations and times as text. An unknown value is shown as a dash.

/** @typedef {number | null | undefined} Figure */

export const UNKNOWN = "–";
export const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

const [HOUR, DAY] = [3600, 86_400];
/** How another interface spells a cure, for which a page has a control. See `Interface` in Rust. */
const HINT = / \((?:CLI|REST): [^)]*\)/g;
/** The words that the server's sentences often start with. Any other may be a name. */
const OPENERS = `the an? no not nothing that these all every only some another too
  you disk share bucket snapshot node pool tenant class mirror peer token replication erasure quota
  feature writes turning shrinking`;
/** Before one of these, even such a word is a name: "a is backed up". */
const PREDICATES = "is was has had holds exists belongs admits cannot can would does did and";
const anyOf = (/** @type {string} */ list) => `(${list.split(/\s+/).join("|")})`;
const OPENER = new RegExp(`^(there |its? |this |${anyOf(OPENERS)} (?!${anyOf(PREDICATES)}\\b))`);

const threeDigits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const dateAndTime = new Intl.DateTimeFormat(undefined, {
  dateStyle: "medium",
  timeStyle: "medium",
});

/** @param {number} value */
function rounded(value) {
  if (value < 1) return String(Number(value.toFixed(2)));
  return value < 1000 ? threeDigits.format(value) : whole.format(value);
}

/** @param {Figure} value */
export function count(value) {
  return value == null ? UNKNOWN : whole.format(value);
}

/** @param {Figure} value operations per second */
export function rate(value) {
  if (value == null) return UNKNOWN;
  return value < 1000 ? rounded(value) : compact.format(value);
}

/**
 * "1 disk", "2 disks".
 * @param {number} value
 * @param {string} one
 * @param {string} [many]
 */
export function plural(value, one, many = `${one}s`) {
  return `${count(value)} ${value === 1 ? one : many}`;
}

/** @param {Figure} value */
export function bytes(value) {
  if (value == null) return UNKNOWN;
  let unit = 0;
  while (value >= 1024 ** (unit + 1) && unit < BYTE_UNITS.length - 1) unit += 1;
  return `${rounded(value / 1024 ** unit)} ${BYTE_UNITS[unit]}`;
}

/** @param {Figure} value bytes per second */
export function throughput(value) {
  return value == null ? UNKNOWN : `${bytes(value)}/s`;
}

/** @param {Figure} seconds */
export function latency(seconds) {
  if (seconds == null) return UNKNOWN;
  if (seconds >= 1) return `${rounded(seconds)} s`;
  if (seconds >= 1e-3 || seconds === 0) return `${rounded(seconds * 1e3)} ms`;
  return `${rounded(seconds * 1e6)} µs`;
}

/**
 * A measured time. Below ten of a unit it has a second one, since rounding would change it much.
 * @param {Figure} seconds
 */
export function duration(seconds) {
  if (seconds == null) return UNKNOWN;
  if (seconds < 59.5) return `${Math.round(seconds)} s`;
  /** @type {(small: number, large: number) => number[]} */
  const split = (small, large) => {
    const step = seconds < 10 * large ? small : large;
    const total = Math.round(seconds / step) * step;
    return [Math.floor(total / large), (total % large) / small];
  };
  const rest = (/** @type {number} */ amount, unit = "") => (amount ? ` ${amount} ${unit}` : "");
  const [[minutes, s], [hours, min], [days, h]] = [split(1, 60), split(60, HOUR), split(HOUR, DAY)];
  if (minutes < 60) return `${minutes} min${rest(s, "s")}`;
  return hours < 48 ? `${hours} h${rest(min, "min")}` : plural(days, "day") + rest(h, "h");
}

/**
 * A duration that is never understated.
 * @param {Figure} seconds
 */
export function atMost(seconds) {
  if (seconds == null) return UNKNOWN;
  if (seconds <= 120) return `${Math.ceil(seconds)} s`;
  const minutes = Math.ceil(seconds / 60);
  if (minutes <= 120) return `${minutes} min`;
  return minutes < 600 ? duration(minutes * 60) : `${Math.ceil(seconds / HOUR)} h`;
}

/**
 * An exact time, in the largest unit that divides it.
 * @param {number} seconds
 */
export function period(seconds) {
  const units = Object.entries({ day: DAY, hour: HOUR, minute: 60 });
  const [name, length] = units.find(([, one]) => seconds % one === 0) ?? ["second", 1];
  return Number.isInteger(seconds) ? plural(seconds / length, name) : `${seconds} seconds`;
}

/** @param {string} time RFC 3339 */
export function absoluteTime(time) {
  const date = new Date(time);
  return Number.isNaN(date.getTime()) ? time : dateAndTime.format(date);
}

/** @param {string} time RFC 3339 */
export function relativeTime(time) {
  const seconds = (Date.now() - Date.parse(time)) / 1000;
  if (Number.isNaN(seconds)) return time;
  if (Math.abs(seconds) < 10) return "just now";
  const length = Math.abs(seconds);
  const text = duration(length < 60 ? length : Math.round(length / 60) * 60);
  return seconds > 0 ? `${text} ago` : `in ${text}`;
}

/** @param {string} text a label or a state. A message of the server needs `sentence` instead. */
export function capitalise(text) {
  return text.replace(/^[a-z](?=[a-z]*(\s|$))/, (letter) => letter.toUpperCase());
}

/**
 * A message of the server in `plainWords`, capitalised only if it does not start with a name.
 * @param {string} message
 */
export function sentence(message) {
  const text = plainWords(message);
  return OPENER.test(text) ? capitalise(text) : text;
}

const MIRROR_COMMAND =
  /(run )?`hedgerow mirror (promote|demote|resync|delete|sync|drill)(?: \w[^ `]*)?(?: --(.+?))?`/g;
/** @type {Record<string, string>} The controls that differ from their commands and flags. */
const CONTROLS = { sync: "“Sync now”", full: "“Copy everything”", "with-disks": "its disks" };

/**
 * Names the buttons of a mirror's page in place of their commands.
 * @param {string} text
 */
function withMirrorControls(text) {
  const control = (/** @type {string} */ word) => CONTROLS[word] ?? `“${capitalise(word)}”`;
  return text.replace(MIRROR_COMMAND, (_, run, verb, flag) =>
    [run && "choose", control(verb), flag && `with ${control(flag)}`].filter(Boolean).join(" "),
  );
}

/**
 * A message of the server, without other interfaces' hints and the metadata groups' internal names.
 * @param {string} text
 */
export function plainWords(text) {
  const group = /(outcome unknown in )?the root metadata group( is unavailable)?/g;
  return withMirrorControls(text.replace(HINT, ""))
    .replace(group, (found, isUnknown, isUnavailable) =>
      isUnknown || isUnavailable ? "no answer from the cluster's metadata nodes" : found,
    )
    .replace(/outcome unknown in (?=metadata shard)/g, "no answer from ");
}

/** @param {string} identifier such as `node_down` or `rack-aware` */
export function words(identifier) {
  return capitalise(identifier.replace(/[-_]/g, " "));
}

/** @param {string} key of JSON, whose end may name a unit */
export function keyWords(key) {
  return words(key.replace(/_(bytes|seconds|ms|at)$/, ""));
}

/**
 * `text` with escapes for the characters that are invisible or reorder what follows them.
 * @param {string} text
 */
export function printable(text) {
  const escape = (/** @type {string} */ one) => `\\u{${one.charCodeAt(0).toString(16)}}`;
  return text.replace(/[\p{Cc}\u2028-\u202e\u2066-\u2069]/gu, escape);
}

/**
 * Quotes one word for a POSIX shell, where it needs that.
 * @param {string} word
 */
export function shellQuote(word) {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}
