// The list of what needs attention.

import { isAllowed } from "./api.js";
import { h } from "./dom.js";
import { askToConfirm, beforeAndAfter, change, emptyText, errorText, link, notify } from "./components.js";
import { formatNumber, localTimes, plural } from "./format.js";
import { icon } from "./icons.js";
import { offerButton, reasonField } from "./questions.js";

const ROWS = 5; // more would not fit on a screen
const SEVERITIES = {
  error: ["error", "alert"],
  warning: ["warning", "errors"],
  waits: ["waits for approval", "clock"],
  acknowledged: ["acknowledged", "jobs"],
};
const DURATIONS = [
  ["", "a day if it goes on, else a year"],
  ["3600", "an hour"],
  ["604800", "a week"],
];
const SUBJECTS_ASKED = 5; // named in a question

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
    texts
      .join()
      .replace(/(?<=run of ).*?(?= did not)/g, "")
      .replace(/(\d+ ?(jobs? (is|are)|min|[dhms])?\b ?)+/g, "#"),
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
    [
      h("li", { class: "all", "data-key": "all" }, acknowledgeButton(group, refresh)),
      group.map((need) => row(need, refresh)),
    ],
  );
}

/** The button that acknowledges the problems of some needs as they are shown, or takes that back. */
function acknowledgeButton(needs, refresh) {
  const problems = needs.flatMap((need) => need.problems);
  const mayWrite = ({ kind, name }) =>
    isAllowed("/api/v1/problems") || (kind === "schedule" && isAllowed(`/api/v1/schedules/${name}/acknowledge`));
  if (!problems.length || !needs.every(mayWrite)) return null;
  const isKnown = needs[0].severity === "acknowledged";
  const label =
    (isKnown ? "Take back" : "Acknowledge") + (needs.length > 1 ? ` all ${formatNumber(needs.length)}` : "");
  const about = needs.length > 1 ? plural(needs.length, needs[0].kind) : titleOf(needs[0]);
  const after = isKnown ? "needs attention" : "acknowledged";
  const rows = needs.slice(0, SUBJECTS_ASKED).map((need) => [titleOf(need), localTimes(need.texts.join("; ")), after]);
  const ask = () =>
    askToConfirm(
      isKnown ? `Let ${about} need attention again?` : `Acknowledge the problems of ${about}?`,
      label,
      beforeAndAfter(
        rows,
        isKnown
          ? "Alerts report it again."
          : "Nothing is sent or repeated. It leaves this list and the alerts, until it gets worse or happens again.",
      ),
      !isKnown && [
        reasonField(false),
        h(
          "label",
          null,
          "At most for",
          h(
            "select",
            { name: "duration" },
            DURATIONS.map(([value, text]) => h("option", { value }, text)),
          ),
        ),
      ],
    );
  const onclick = async () => {
    const answers = await ask();
    if (!answers) return;
    const said = isKnown ? {} : { reason: answers.reason, duration_s: Number(answers.duration) || null };
    try {
      await change(about, `/api/v1/problems/${isKnown ? "withdraw" : "acknowledge"}`, { problems, ...said });
      notify(`${label}: done for ${about}`);
    } catch (error) {
      notify(errorText(error, about), "bad");
    }
    await refresh();
  };
  return h("button", { type: "button", onclick }, label);
}

function row(need, refresh) {
  const queue = new URLSearchParams({ queue: need.name });
  return h(
    "li",
    { class: "need", "data-key": `${need.kind} ${need.name} ${need.severity}` },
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
      need.offers.map((offer) => offerButton(offer, refresh)),
      acknowledgeButton([need], refresh),
    ),
  );
}

/** Details of a need; if they have several lines, only the first is shown until it is opened. */
function detail(text) {
  const lines = text.trim().split("\n");
  if (lines.length === 1) return h("p", { class: "cause", title: text }, text);
  return h("details", null, h("summary", null, lines[0]), h("pre", null, text));
}

const titleOf = ({ kind, name, title }) => (name ? `${kind} ${title || name}` : kind);

/** What a need is about, with a link to its page. */
function subject(need) {
  const [{ kind, name }, title] = [need, titleOf(need)];
  const page = {
    queue: `/queues/${name}`,
    schedule: `/schedules/${name}`,
    gate: `/gates/${name}`,
    pipeline: `/pipelines/${name}`,
    build: `/locks?prefix=${encodeURIComponent(name)}`,
    worker: "/workers",
    member: "/members",
  }[kind];
  return page ? link(page, title) : title;
}
