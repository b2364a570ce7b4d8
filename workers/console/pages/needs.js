// The list of what needs attention.

import { h } from "./dom.js";
import { actionButton, emptyText, link } from "./components.js";
import { formatNumber, localTimes, plural } from "./format.js";
import { icon } from "./icons.js";

const ROWS = 5; // more would not fit on a screen
const SEVERITIES = {
  error: ["error", "alert"],
  warning: ["warning", "errors"],
  waits: ["waits for approval", "clock"],
};

/** The needs in their order. Those that differ only in names and numbers are folded into one row. */
export function needList(needs, refresh) {
  if (!needs.length) return emptyText("Nothing has failed, is stuck or waits for an approval.");
  const byPattern = new Map();
  for (const need of needs) byPattern.set(pattern(need), [...(byPattern.get(pattern(need)) ?? []), need]);
  const groups = [...byPattern.values()];
  const rows = groups.map((group) => (group.length > 1 ? equalRows(group, refresh) : row(group[0], refresh)));
  const more = groups.slice(ROWS).flat().length;
  return h(
    "ul",
    { class: "needs card" },
    rows.slice(0, ROWS),
    more > 0 &&
      folded("more", h("summary", { class: "more" }, `${formatNumber(more)} more`, icon("right")), rows.slice(ROWS)),
  );
}

/** What equal needs have in common. The causes keep their numbers, because status 503 is not status 402. */
const pattern = ({ severity, kind, texts, details }) =>
  [
    severity,
    kind,
    texts.join().replace(/(\d+ ?(jobs? (is|are)|min|[dhms])?\b ?)+/g, "#"),
    details.join("\n").replace(/^\d+ x /gm, ""),
  ].join(" ");

const folded = (key, summary, rows) => h("li", { "data-key": key }, h("details", null, summary, h("ul", null, rows)));
const sign = ({ severity }) => h("span", { class: "sign", "data-state": severity }, icon(SEVERITIES[severity][1]));
const heading = (title, { severity }) => h("h3", null, title, " ", h("small", null, SEVERITIES[severity][0]));

function equalRows(group, refresh) {
  const [first] = group;
  const example = `${first.title || first.name}: ${localTimes(first.texts[0])}; and ${formatNumber(group.length - 1)} more like it`;
  return folded(
    pattern(first),
    h(
      "summary",
      { class: "need" },
      sign(first),
      h("div", null, heading(plural(group.length, first.kind), first), h("p", null, example)),
      icon("right"),
    ),
    group.map((need) => row(need, refresh)),
  );
}

function row(need, refresh) {
  const queue = new URLSearchParams({ queue: need.name });
  return h(
    "li",
    { class: "need", "data-key": `${need.kind} ${need.name}` },
    sign(need),
    h(
      "div",
      null,
      heading(subject(need), need),
      need.texts.map((text) => h("p", null, localTimes(text))),
      need.details.map((text) => (need.dead ? text.split("\n").map(detail) : detail(text))),
    ),
    h(
      "div",
      { class: "acts" },
      need.kind === "queue" &&
        (need.dead || need.suspended
          ? link(`/errors?${queue}`, "Show the errors")
          : link(`/jobs?${queue}`, "Show the jobs")),
      need.offers.map(({ label, path, body, question }) =>
        actionButton(label, path, body, { question, onDone: refresh }),
      ),
    ),
  );
}

/** Details of a need; if they have several lines, only the first is shown until it is opened. */
function detail(text) {
  const lines = text.trim().split("\n");
  if (lines.length === 1) return h("p", { class: "cause", title: text }, text);
  return h("details", null, h("summary", null, lines[0]), h("pre", null, text));
}

/** What a need is about, with a link to its page. */
function subject({ kind, name, title: label }) {
  const title = name ? `${kind} ${label || name}` : kind;
  const page = {
    queue: `/queues/${name}`,
    schedule: `/schedules/${name}`,
    gate: `/gates/${name}`,
    pipeline: `/pipelines/${name}`,
    worker: "/workers",
    member: "/members",
  }[kind];
  return page ? link(page, title) : title;
}
