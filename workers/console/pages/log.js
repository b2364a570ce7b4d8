// Shows the output of programs in its colours, searches it, and offers it as a file.

import { get } from "./api.js";
import { h, morph } from "./dom.js";
import { formatNumber, plural } from "./format.js";

// Control sequences, commands such as the title or a link, and escapes of two or three characters.
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what it finds
const ESCAPE = /\x1b(?:\[([\d;:]*)m|\[[0-?]*[ -/]*[@-~]?|\][^\x07\x1b\n]*\x07?|[ -/]?[0-~])?/;
const COLOURS = ["gray", "red", "green", "yellow", "blue", "magenta", "cyan", ""];
const LEVELS = { DEBUG: "gray", INFO: "blue", WARNING: "yellow", ERROR: "red", CRITICAL: "red" };
const LEVEL = new RegExp(`\\b(${Object.keys(LEVELS).join("|")})\\b`);

/** A log, which stays scrolled to its end. */
export const logText = (text) => h("div", { class: "tail", tabindex: 0 }, h("pre", null, coloured(text)));

const SHOWN_CHARS_MAX = 600_000; // more would make the page slow; search and download use all
const CUT_BYTES_MIN = 500; // workers never cut a log to less
const SNOOZE_LOG_CHARS = 4_000; // the log of a snoozed job is cut to this length, without an ellipsis
const SHOWN_MATCHES_MAX = 2_000;
const searches = new Map(); // what is typed, by the name of the log
let whole = null; // {key, text, problem}: the one whole log that is loaded; `text` is null until it arrives

/** Where the whole log of an attempt is; null if `end` is all of it. Without `index`, the attempt is running. */
export function logSource(job, end, index, parent = "/api/v1") {
  const isCut = !end || end.startsWith("…") || [...end].length === SNOOZE_LOG_CHARS;
  if (index === undefined ? new Blob([end]).size < CUT_BYTES_MIN : !isCut) return null;
  const path = `${parent}/jobs/${encodeURIComponent(job.id)}/log/full`;
  if (index === undefined) return { path, key: `${path} ${job.attempt}` };
  return { path: `${path}?index=${index}`, key: `${path} ${index} ${job.attempts[index].ended_unix_ms}` };
}

/** The log of an attempt or a step, with a search and a download. `name` is its own, and that of the file.
 *
 * `end` may be only the end of the log. With a `source`, the whole log is loaded when it is needed. */
export function searchableLog(end, name, source = null) {
  const loaded = source && whole?.key === source.key ? whole : null;
  const text = loaded?.text ?? end;
  const wanted = searches.get(name) ?? "";
  const redraw = (control) => control.isConnected && morph(control.closest(".log"), searchableLog(end, name, source));
  const load = async (control) => {
    const request = { key: source.key, text: null, problem: "" };
    whole = request;
    try {
      request.text = (await get(source.path)).text ?? end;
    } catch (error) {
      request.problem = `The whole log cannot be read: ${error.message}`;
    }
    redraw(control);
    return request.text;
  };
  const oninput = ({ currentTarget: field }) => {
    searches.set(name, field.value);
    if (source && !loaded) load(field);
    redraw(field);
  };
  const toggle = ({ currentTarget: button }) => {
    if (loaded) whole = null;
    else load(button);
    redraw(button);
  };
  const save = async ({ currentTarget: button }) =>
    download(withoutEscapes((source && (await load(button))) ?? end), name);
  const pattern = new RegExp(`(${wanted.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i");
  const lines = wanted ? withoutEscapes(text).replace(/\n$/, "").split("\n") : [];
  const matches = lines.filter((line) => pattern.test(line));
  const marked = (line) => [line.split(pattern).map((part, at) => (at % 2 ? h("mark", null, part) : part)), "\n"];
  const shownMatches = fragment(matches.slice(0, SHOWN_MATCHES_MAX).map(marked));
  return h(
    "div",
    { class: "log" },
    h(
      "div",
      { class: "acts" },
      h("input", {
        type: "search",
        value: wanted,
        "aria-label": "Search the log",
        placeholder: "Search the log",
        oninput,
      }),
      h("small", { role: "status" }, wanted && `${formatNumber(matches.length)} of ${plural(lines.length, "line")}`),
      source &&
        h("button", { type: "button", onclick: toggle }, loaded ? "Show the latest output" : "Show the whole log"),
      h("button", { type: "button", onclick: save }, "Download"),
    ),
    wanted
      ? h("div", { class: "tail", tabindex: 0, "data-key": wanted }, h("pre", null, shownMatches))
      : logText(withoutMiddle(text)),
    matches.length > SHOWN_MATCHES_MAX &&
      h("small", null, `The first ${formatNumber(SHOWN_MATCHES_MAX)} matching lines are shown.`),
    loaded?.problem && h("p", { class: "bad" }, loaded.problem),
    text.startsWith("…") && (!source || loaded?.text) && h("small", null, "Only the end of this log is stored."),
  );
}

function withoutMiddle(text) {
  if (text.length <= SHOWN_CHARS_MAX) return text;
  const note = "\n[… the middle of this log is not shown; search or download it]\n";
  return text.slice(0, SHOWN_CHARS_MAX / 2) + note + text.slice(-SHOWN_CHARS_MAX / 2);
}

const withoutEscapes = (text) => text.replace(new RegExp(ESCAPE, "g"), "");

/** Many nodes as one; they may be more than a call can have arguments. */
function fragment(parts) {
  const nodes = document.createDocumentFragment();
  for (const part of parts.flat(2)) nodes.append(part);
  return nodes;
}

function download(text, name) {
  const href = URL.createObjectURL(new Blob([text], { type: "text/plain;charset=utf-8" }));
  h("a", { href, download: `${name.replace(/[^\w.-]+/g, "-")}.log` }).click();
  URL.revokeObjectURL(href);
}

/** A text as nodes. ANSI colours become those of the theme, which are always readable; other escapes are dropped. */
export function coloured(text) {
  const style = { colour: "", isBold: false };
  const nodes = document.createDocumentFragment();
  text.split(ESCAPE).forEach((part, at) => {
    if (at % 2 && part !== undefined) applyCodes(style, part);
    else if (part) for (const node of styled(part, style)) nodes.append(node);
  });
  return nodes;
}

function styled(text, { colour, isBold }) {
  const classes = [colour && `ansi-${colour}`, isBold && "ansi-bold"].filter(Boolean).join(" ");
  if (classes) return [h("span", { class: classes }, text)];
  return text.split(LEVEL).map((part, at) => (at % 2 ? h("span", { class: `ansi-${LEVELS[part]}` }, part) : part));
}

function applyCodes(style, parameters) {
  const codes = parameters.split(";").map(Number);
  while (codes.length) {
    const code = codes.shift();
    if (code === 0 || code === 39) style.colour = "";
    if (code === 0 || code === 1 || code === 22) style.isBold = code === 1;
    if ((code >= 30 && code <= 37) || (code >= 90 && code <= 97)) style.colour = COLOURS[code % 10];
    if (code === 38 || code === 48) {
      const colour = codes.shift() === 5 ? paletteColour(codes.shift()) : nearestColour(codes.splice(0, 3));
      if (code === 38) style.colour = colour;
    }
  }
}

/** The palette has 16 basic colours, a cube of 6 × 6 × 6, and grays. */
function paletteColour(index) {
  if (index < 16) return COLOURS[index % 8];
  return index > 231 ? "gray" : nearestColour([36, 6, 1].map((step) => Math.floor((index - 16) / step) % 6));
}

/** The bits of a basic colour's number are its red, green and blue. */
function nearestColour(rgb) {
  const half = Math.max(...rgb) / 2;
  return COLOURS[rgb.reduce((bits, value, at) => (value > half ? bits | (1 << at) : bits), 0)];
}
