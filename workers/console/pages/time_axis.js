// A run on a time axis: a row of bars for each stage, job or step, and the details of the selected one.

import { stateLabel } from "./components.js";
import { h } from "./dom.js";
import { formatShortDuration, formatTime } from "./format.js";

const TICKS = [0, 0.25, 0.5, 0.75, 1];
const LONG_WAIT_MS = 10_000;

/** @typedef {{from: number, to: number, state: string, isWait?: boolean, title: string}} Span */

/** Draw rows of {key, id, path, label, note, state, spans, details, children, footer}; one may have `details`. */
export function timeAxis(rows) {
  const all = rows.flatMap((row) => [row, ...(row.children ?? [])]);
  const scale = scaleOf(all.flatMap(spansOf));
  const place = ({ from, to }) => ({ "--from": scale.shareOf(from), "--to": scale.shareOf(to) });
  const bar = (span) =>
    h("span", {
      class: span.isWait ? "span wait" : "span",
      "data-state": span.state,
      style: place(span),
      title: `${span.title}: ${formatShortDuration(span.to - span.from)} from ${formatTime(span.from)}`,
    });
  // The details follow their row, for keyboards and phones. On a wide screen they are placed beside the rows.
  const group = (row) =>
    h(
      "div",
      { class: "lanes", "data-key": row.key },
      h(
        "a",
        { class: "lane", id: row.id, href: row.path, "aria-current": row.details && "true" },
        h(
          "span",
          { class: "label dot", "data-state": row.state, title: row.label },
          row.label,
          " ",
          h("small", null, row.note),
          h("span", { class: "hidden" }, ` ${stateLabel(row.state)}`),
        ),
        h(
          "span",
          { class: "track" },
          scale.cuts.map((cut) => h("span", { class: "cut", style: place(cut) })),
          spansOf(row).map(bar),
        ),
        h("small", null, lengthText(spansOf(row))),
      ),
      h("div", { class: "details" }, row.details && h("section", null, row.details)),
      row.children?.map(group),
      row.footer && h("p", { class: "more" }, row.footer),
    );
  const labels = TICKS.map((share) => (share ? formatShortDuration(scale.timeOf(share) - scale.start) : "0"));
  const tick = (label, index) => h("small", null, labels.indexOf(label) === index && label);
  const sample = (style, state, text) => h("li", null, h("span", { class: style, "data-state": state }), text);
  return h(
    "div",
    { class: "card time-axis", style: { "--rows": 1 + all.length + rows.filter((row) => row.footer).length } },
    h(
      "div",
      { class: "lane ruler" },
      h("small", null, `From ${formatTime(scale.start)}`),
      h("span", { class: "track" }, labels.map(tick)),
      h("small", null, "Duration"),
    ),
    rows.map(group),
    h(
      "ul",
      { class: "key" },
      sample("span", "done", "ran"),
      sample("span", "failed", "failed"),
      all.some((row) => row.spans.some((span) => span.state === "retried" && !span.isWait)) &&
        sample("span", "retried", "ran, with retries"),
      sample("span wait", "later", "waited"),
      scale.cuts.length > 0 && sample("cut", null, "a long wait, not to scale"),
    ),
  );
}

/** The clocks of two machines can disagree, so a span may seem to end before it begins. */
const spansOf = (row) =>
  row.spans.filter((span) => span.from).map((span) => ({ ...span, to: Math.max(span.from, span.to) }));

/** From the first work to the last; the wait if there was none. */
function lengthText(spans) {
  const counted = spans.some((span) => !span.isWait) ? spans.filter((span) => !span.isWait) : spans;
  return counted.length ? formatShortDuration(counted.at(-1).to - counted[0].from) : "";
}

/** Map times to shares of the width. A wait of days would leave no room for steps of seconds, so it is cut.
 * @param {Span[]} spans */
export function scaleOf(spans) {
  const events = spans
    .flatMap(({ from, to, isWait }) => [
      [from, isWait ? 0 : 1],
      [to, isWait ? 0 : -1],
    ])
    .sort(([a], [b]) => a - b);
  const start = events[0]?.[0] ?? Date.now();
  const pieces = [];
  let [from, working, workMs] = [start, 0, 0];
  for (const [to, change] of events) {
    if (to > from) pieces.push({ from, to, isIdle: !working });
    if (working) workMs += to - from;
    [from, working] = [to, working + change];
  }
  const cuts = pieces.filter(
    (each) => workMs && each.isIdle && each.to - each.from > Math.max(LONG_WAIT_MS, 2 * workMs),
  );
  const keptMs = cuts.reduce((left, cut) => left - (cut.to - cut.from), from - start);
  const cutMs = keptMs / Math.max(3, cuts.length);
  const total = keptMs + cuts.length * cutMs || 1;
  const [times, shares] = [[start], [0]];
  for (const cut of cuts) {
    const share = shares.at(-1) + (cut.from - times.at(-1)) / total;
    times.push(cut.from, cut.to);
    shares.push(share, share + cutMs / total);
  }
  times.push(from);
  shares.push(1);
  return { start, cuts, shareOf: interpolation(times, shares), timeOf: interpolation(shares, times) };
}

/** The function that is linear between the points of two rising lists. */
const interpolation = (xs, ys) => (x) => {
  const at = Math.max(
    1,
    xs.findIndex((each) => each >= x),
  );
  return ys[at - 1] + ((x - xs[at - 1]) / (xs[at] - xs[at - 1] || 1)) * (ys[at] - ys[at - 1]);
};

/** A titled part of the details of a row; nothing without content. */
export const detail = (title, content) => (content ? [h("h4", null, title), content] : null);
