// The calls of a durable function on a time axis, with what a person can do about each.

import { absoluteTime, badge, facts, jsonText, link, section } from "./components.js";
import { h } from "./dom.js";
import { formatTime } from "./format.js";
import { logText, searchableLog } from "./log.js";
import { planButton } from "./plan_dialog.js";
import { signalForm, valueField } from "./signal_form.js";
import { detail, timeAxis } from "./time_axis.js";

const WAITS = {
  sleep: "Sleep",
  asyncio: "asyncio",
  wait: "Wait for",
  result: "Wait for jobs",
  first: "Wait for the first event",
  timeout: "Time limit",
};
const WORDS = {
  ...WAITS,
  enqueue: "Start",
  undo: "Undo:",
  undoing: "Begin to undo",
  state: "Publish",
  patch: "Patch:",
  now: "Read the time",
  saved: "Loop position",
};
export const DECISIONS = {
  same: "Keep recorded result",
  new: "Use new code",
  again: "Run the step again",
  drop: "Drop the signal",
};
const UNDO_CAUSES = { cancelled: "was cancelled", failed: "failed" };
const JOB_ID = /^[\w.@-]+:[0-9a-f]{21}$/;

/** The journal of a job; `query` names the selected call. */
export function journal(job, query, refresh) {
  const { rows, wait_lines: waits, signal_waits: signalWaits, choices, state, is_cut: isCut } = job.journal;
  const page = `/jobs/${encodeURIComponent(job.id)}`;
  const keyOf = (row) => `${row.name} ${row.started_unix_ms}`;
  const selected =
    rows.find((row) => keyOf(row) === query.get("step")) ?? rows.findLast((row) => row.can_answer) ?? rows.at(-1);
  const act = (label, action, body, options = {}) =>
    planButton(label, `/api/v1${page}/${action}`, body, { ...options, onDone: refresh });
  const resolve = (choice) => act(DECISIONS[choice], "resolve", { choice });
  const waitItem = ({ text, due_unix_ms: due, signal, command }) => {
    const hasButton = rows.some((row) => row.signal === signal);
    return h("li", null, text, due > 0 && ` until ${formatTime(due)}`, command && !hasButton && `: ${command}`);
  };
  const axisRow = (row) => ({
    key: keyOf(row),
    path: `${page}?${query.has("full") ? "full&" : ""}step=${encodeURIComponent(keyOf(row))}`,
    label: callOf(row).label,
    note: [
      row.attempts > 1 && `${row.attempts} attempts`,
      row.status !== "done" && (row.name === "@undoing" ? `because the job ${UNDO_CAUSES[row.status]}` : row.status),
      row.by && `by ${row.by}`,
    ]
      .filter(Boolean)
      .join(" · "),
    state: row.status === "waiting" ? "gate" : row.status,
    spans: spansOf(row, job.ending?.ended_unix_ms ?? Date.now()),
    details: row === selected && details(job, row, act),
  });
  return section(
    "Journal",
    signalWaits.map((wait) => signalForm(wait, act)),
    h(
      "div",
      { class: "head" },
      h("ul", { class: "reasons" }, waits.map(waitItem)),
      h("div", { class: "acts" }, choices.map(resolve)),
    ),
    rows.length > 0 && timeAxis(rows.map(axisRow)),
    isCut && h("p", null, `These are the last ${rows.length} calls. `, link(`${page}?full`, "Show the whole history")),
    Object.keys(state).length > 0 && [h("h3", null, "Published state"), jsonText(state)],
  );
}

/** The kind of a call and its name for people, from one such as "@wait.packed#1". */
function callOf({ name }) {
  const [, kind, subject, count] = name.match(/(?:^|\/)(?:@(\w+)\.?)?([^/]*?)(?:#(\d+))?$/);
  const words = [WORDS[kind] ?? kind, kind !== "result" && subject, count > 1 && `(${count})`];
  return { kind, label: words.filter(Boolean).join(" ") };
}

/** The attempts of a step that has failed before, with the waits between them. */
function attemptSpans({ spans, status, started_unix_ms: start, took_ms: tookMs }, now) {
  const attempts = spans.map(({ first, last, failed, from_unix_ms: from, to_unix_ms: to }) => ({
    from,
    to,
    state: failed ? "failed" : first < last ? "retried" : "done",
    title: first < last ? `attempts ${first} to ${last}` : `attempt ${last}`,
  }));
  const { last, retry_unix_ms: due } = spans.at(-1);
  if (status === "running")
    attempts.push({ from: Math.min(due, now), to: now, state: status, title: `attempt ${last + 1}` });
  const end = status === "waiting" ? now : start + tookMs;
  return attempts.flatMap((attempt, at) => {
    const [from, to] = [attempt.to, attempts[at + 1]?.from ?? end];
    return to > from ? [attempt, { from, to, isWait: true, state: "retried", title: "waited for a retry" }] : [attempt];
  });
}

function spansOf(row, now) {
  if (row.spans.length) return attemptSpans(row, now);
  const { started_unix_ms: from, status, attempts } = row;
  const to = from + row.took_ms;
  if (callOf(row).kind in WAITS)
    return [
      {
        from,
        to: status === "waiting" ? now : to,
        isWait: true,
        state: status === "waiting" ? "gate" : "later",
        title: "waited",
      },
    ];
  if (status === "waiting")
    return [
      { from, to, state: attempts ? "failed" : "later", title: "attempts so far" },
      { from: to, to: now, isWait: true, state: "retried", title: "waiting for a retry" },
    ];
  return [
    {
      from,
      to: status === "running" ? now : to,
      state: status === "done" && attempts > 1 ? "retried" : status,
      title: attempts > 1 ? `${attempts} attempts` : status,
    },
  ];
}

function details(job, row, act) {
  const { kind, label } = callOf(row);
  const named = kind === "enqueue" ? [row.value].flat() : kind === "result" ? row.note.split(" ") : [];
  const children = named.filter((each) => JOB_ID.test(each));
  const failures = row.spans.filter((each) => each.error).reverse();
  return [
    h("h3", null, label, " ", badge(row.status)),
    facts(
      ["Record", row.name],
      ["Called at", row.source],
      ["Started", absoluteTime(row.started_unix_ms)],
      ["Attempts", row.attempts || ""],
      ["Until", row.status === "waiting" && absoluteTime(row.due_unix_ms)],
      ["By", row.by],
    ),
    h("p", { class: row.signal && "bad" }, row.error.includes(row.note) ? "" : row.note),
    actions(job, row, act),
    detail("Arguments", row.arguments !== null && jsonText(row.arguments)),
    children.length
      ? detail(
          "Jobs",
          h(
            "ul",
            null,
            children.map((id) => h("li", null, link(`/jobs/${id}`, id))),
          ),
        )
      : detail("Result", row.value !== null && jsonText(row.value)),
    failures.length
      ? failures.map(({ last, error }) => detail(`Error of attempt ${last}`, logText(error)))
      : detail(row.status === "cancelled" ? "Reason" : "Last error", row.error && logText(row.error)),
    detail("Log", row.log && searchableLog(row.log, `${job.id} ${row.name}`)),
  ];
}

function actions(job, row, act) {
  const step = { step: row.name };
  const isIdle = ["later", "dead"].includes(job.state);
  const { field, read } = valueField(row.name);
  const answer =
    !row.signal && isIdle && row.can_answer && act("Set result", "answer", () => ({ ...step, value: read() }));
  return h(
    "div",
    { class: "acts" },
    answer && [field, answer],
    (isIdle || job.state === "done") && row.source && act("Redo", "redo", step),
  );
}
