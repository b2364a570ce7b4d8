// The list of what needs attention.

import { isAllowed, post } from "./api.js";
import { h } from "./dom.js";
import { emptyText, foldedLine } from "./components.js";
import { formatNumber, hasVariants, plural, runTitle, servicePath, settingPath, withQuery } from "./format.js";
import { icon } from "./icons.js";
import { offerButton, reasonField, RETRY } from "./questions.js";
import { unsentLink } from "./schedule_parts.js";
import { planButton } from "./plan_dialog.js";

const ROWS = 6; // further problems are folded, unless they wait for an approval or a resend
const SEVERITIES = {
  error: ["error", "alert"],
  warning: ["warning", "errors"],
  waits: ["waiting for approval", "clock"],
  acknowledged: ["acknowledged", "jobs"],
};
const DURATIONS = [
  ["", "a day for ongoing problems, a year for past ones"],
  ["3600", "an hour"],
  ["604800", "a week"],
];
const SUBJECTS_ASKED = 5; // named in a question

const counted = (needs) => needs.reduce((all, need) => all + need.count, 0);

/** How many things need attention; effects count with their cause. */
export const countNeeds = (needs) => counted(causes(needs));

/** The number of rows in their list, in which equal needs are one problem. */
export const countProblems = (needs) => grouped(causes(needs)).length;

function causes(needs) {
  const subjects = new Set(needs.filter((need) => !need.cause).map(aboutOf));
  return needs.filter((need) => !subjects.has(need.cause));
}

/** The needs of each pattern, in their order. */
function grouped(needs) {
  const byPattern = new Map();
  for (const need of needs) byPattern.set(need.pattern, [...(byPattern.get(need.pattern) ?? []), need]);
  return [...byPattern.values()];
}

const rowOf = (group, all, refresh) =>
  group.length > 1 ? equalRows(group, all, refresh) : row(group[0], all, refresh);

/** The needs in their order. Those of one pattern are folded into one row, and effects into that of their cause. */
export function needList(needs, refresh) {
  if (!needs.length)
    return emptyText("Nothing has failed or is stalled, and no gate or pipeline is waiting for approval.");
  const groups = grouped(causes(needs));
  const isWaiting = (need) => need.severity === "waits" || unsentOf([need]).length > 0;
  const shown = new Set([...groups.slice(0, ROWS), ...groups.filter((group) => isWaiting(group[0])).slice(0, ROWS)]);
  const hidden = groups.filter((group) => !shown.has(group));
  const rows = (some) => some.map((group) => rowOf(group, needs, refresh));
  const more = h("summary", { class: "more" }, icon("right"), `${formatNumber(counted(hidden.flat()))} more`);
  return h(
    "ul",
    { class: "needs card" },
    rows([...shown]),
    hidden.length > 0 && h("li", { "data-key": "more" }, h("details", null, more, h("ul", null, rows(hidden)))),
  );
}

const aboutOf = ({ kind, name }) => `${kind} ${name}`.trim();
const effectsOf = (need, all) => (need.cause ? [] : all.filter(({ cause }) => cause === aboutOf(need)));
const unsentOf = (needs) => needs.flatMap((need) => need.missed ?? need.unsent ?? []);
const sign = ({ severity }) =>
  h(
    "span",
    { class: "sign", "data-state": severity, role: "img", "aria-label": SEVERITIES[severity][0] },
    icon(SEVERITIES[severity][1]),
  );
const heading = (subject, text) => h("h3", null, subject, text && h("span", null, `: ${text}`));

/** What has failed, and how: [subject, text]. Dead jobs are named by their function and error. */
function headline(need) {
  const { errors = [], dead, problems, texts } = need;
  if (!errors.length || problems.length !== texts.length || problems.some(({ problem }) => problem !== "dead"))
    return [titleOf(need), texts.join("; ").replace(/^waits: /, "")];
  const [largest] = errors;
  const isOneFunction = errors.every(({ name }) => name === largest.name);
  const isComplete = errors.reduce((sum, group) => sum + group.dead, 0) === dead;
  const jobs =
    isOneFunction && isComplete ? plural(dead, `${largest.name} job`) : `${plural(dead, "job")} in queue ${need.name}`;
  const isUniform = largest.dead === dead && !hasVariants(largest);
  return [`${jobs} failed`, `${isUniform ? "" : "for example "}${largest.message}`];
}

function equalRows(group, all, refresh) {
  const [first] = group;
  const unsent = unsentOf(group);
  const acknowledge = acknowledgeButton(group, all, refresh);
  const [main, ...others] = [unsent.length > 0 && unsentLink(unsent), acknowledge].filter(Boolean);
  const subject = plural(counted(group), first.kind);
  return foldedLine(
    { class: "need", "data-key": first.pattern },
    sign(first),
    first.severity === "waits"
      ? heading(`${subject} are waiting for approval`, `${nameOf(first)} and ${formatNumber(counted(group) - 1)} more`)
      : heading(subject, `for example ${nameOf(first)}: ${first.texts[0]}`),
    main,
    h("div", { class: "acts" }, others),
    h(
      "ul",
      null,
      group.map((need) => row(need, all, refresh)),
    ),
  );
}

/** The button that acknowledges the problems of some needs as they are shown, or takes that back. */
function acknowledgeButton(needs, all, refresh) {
  if (!needs.some((need) => need.problems.length)) return null;
  const withEffects = needs.flatMap((need) => [need, ...effectsOf(need, all)]);
  const problems = withEffects.flatMap((need) => need.problems);
  const mayWrite = ({ kind, name }) =>
    isAllowed("/api/v1/problems") || (kind === "schedule" && isAllowed(`/api/v1/schedules/${name}/acknowledge`));
  if (!withEffects.every(mayWrite)) return null;
  const isKnown = needs[0].severity === "acknowledged";
  const label =
    (isKnown ? "Unacknowledge" : "Acknowledge") + (needs.length > 1 ? ` all ${formatNumber(counted(needs))}` : "");
  const about = needs.length > 1 ? plural(counted(needs), needs[0].kind) : titleOf(needs[0]);
  const shown = withEffects.slice(0, SUBJECTS_ASKED).map((need) => `${titleOf(need)}: ${need.texts.join("; ")}`);
  const details = () =>
    h(
      "ul",
      { class: "listed" },
      shown.map((text) => h("li", null, text)),
    );
  const options = { details, isForm: true, subject: about, onDone: refresh };
  if (isKnown) return planButton(label, "/api/v1/problems/withdraw", { problems }, options);
  const send = (path, body) => post(path, { ...body, duration_s: Number(body.duration_s) || null });
  return planButton(
    label,
    "/api/v1/problems/acknowledge",
    { problems },
    { fields: acknowledgementFields, send, ...options },
  );
}

const acknowledgementFields = () => [
  reasonField(false),
  h(
    "label",
    null,
    "Hide for at most",
    h(
      "select",
      { name: "duration_s" },
      DURATIONS.map(([value, text]) => h("option", { value }, text)),
    ),
  ),
];

function row(need, all, refresh) {
  const effects = effectsOf(need, all);
  const queue = new URLSearchParams({ queue: need.name });
  const isFailing = need.isRetrying && need.problems.some(({ scope }) => scope.endsWith("/failing"));
  const hasErrors = need.dead > 0 || need.suspended > 0 || isFailing;
  const page = pageOf(need);
  const open = (href, label) => h("a", { class: "button", href }, label);
  const acknowledge = acknowledgeButton([need], all, refresh);
  // Different errors have different causes, so retrying all of them is not the first step.
  const hasSeveralErrors = need.errors?.filter(({ dead }) => dead > 0).length > 1;
  const isSecondary = (offer) => hasSeveralErrors && offer.path === RETRY;
  const buttons = (offers) => offers.map((offer) => offerButton(offer, refresh));
  const [main, ...others] = [
    need.severity === "acknowledged" && acknowledge,
    need.unsent?.length > 0 && unsentLink(need.unsent),
    ...buttons(need.offers.filter((offer) => !isSecondary(offer))),
    need.kind === "queue" &&
      (hasErrors ? open(`/errors?${queue}`, "Show the errors") : open(`/jobs?${queue}`, "Show the jobs")),
    ...buttons(need.offers.filter(isSecondary)),
    page && open(page, `Show the ${need.kind === "steward" ? "workers" : need.kind}`),
    need.severity !== "acknowledged" && acknowledge,
  ].filter(Boolean);
  return foldedLine(
    { class: "need", "data-key": `${need.kind} ${need.name} ${need.severity}` },
    sign(need),
    [heading(...headline(need)), effects.length > 0 && h("small", null, `Also affected: ${effectsText(effects)}`)],
    main,
    need.texts.map((text) => h("p", null, text)),
    need.details.map((text) => (need.dead ? text.split("\n").map(detail) : detail(text))),
    h("div", { class: "acts" }, others),
    effects.length > 0 &&
      h(
        "ul",
        { class: "effects" },
        grouped(effects).map((group) => rowOf(group, all, refresh)),
      ),
  );
}

const effectsText = (effects) =>
  grouped(effects)
    .map((group) => (group.length > 1 ? plural(counted(group), group[0].kind) : titleOf(group[0])))
    .join(", ");

const detail = (text) =>
  text.trim().includes("\n") ? h("pre", { tabindex: 0 }, text) : h("p", { class: "quiet" }, text);

const nameOf = ({ name, title, run }) => (run ? runTitle(run, name) : title || name);
const titleOf = (need) => (need.name ? `${need.kind} ${nameOf(need)}` : need.kind);

/** The page of what a need is about, if it has one. */
function pageOf({ kind, name }) {
  return {
    queue: `/queues/${name}`,
    schedule: `/schedules/${name}`,
    gate: `/gates/${name}`,
    pipeline: `/pipelines/${name}`,
    setting: settingPath(name),
    service: servicePath(name),
    items: withQuery("/items", { prefix: name }),
    partitioner: withQuery("/partitions", { prefix: name }),
    build: "/builds",
    worker: "/workers",
    steward: "/workers",
    member: "/members",
  }[kind];
}
