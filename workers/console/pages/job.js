// One job: its error and last log, why it waits, and its attempts, arguments and result.

import { get } from "./api.js";
import { h } from "./dom.js";
import { attemptLog, logText, searchableLog } from "./log.js";
import { coloured } from "./terminal_text.js";
import {
  absoluteTime,
  badge,
  elapsedTime,
  emptyText,
  facts,
  jsonText,
  link,
  pageHeader,
  progressText,
  relativeTime,
  section,
} from "./components.js";
import { attemptLabel, formatDuration, formatShortDuration, pipelineTitle } from "./format.js";
import { argumentRows, giveUpButton } from "./questions.js";
import { planButton } from "./plan_dialog.js";
import { resumeButton } from "./queues.js";
import { unsentLink } from "./schedule_parts.js";
import { remedyButtons, resumeButtons, runProgress } from "./run_progress.js";
import { loadSpawned, spawnedList } from "./spawned_jobs.js";
import { startDraft, startForm } from "./start_form.js";
import { journal } from "./journal.js";

const LABELS = { retry: "Retry", cancel: "Cancel", delete: "Delete", wake: "Run now", "end-retries": "End retries" };
/** Each tag leads to the jobs that have it. */
const tagLinks = (tags) =>
  tags.length > 0 && tags.map((tag, at) => [at ? ", " : "", link(`/jobs?${new URLSearchParams({ tag })}`, tag)]);

/** A parent without a name has no page: it is no longer stored, or the user may not read it. */
const parentLink = ({ id, name }) => (name ? link(`/jobs/${id}`, name) : h("code", null, id));

const SCHEDULE_TAG = "schedule:";
const NEVER_UNIX_MS = Date.UTC(9999, 0);
const LOG_MS = 1_000; // between two requests for the log
let log = null; // {id, attempt, text, isCut, problem, nextAt}

export const topic = "all"; // its start and its progress are among the keys of its worker
export const title = ({ name }) => `Job ${name}`;

export async function load({ name, query }, show) {
  const job = await get(`/api/v1/jobs/${encodeURIComponent(name)}/details?full=${query.has("full")}`);
  const args = (job.job ?? job.ending)?.args;
  const start = args && (await startDraft({ name: job.name, args, queue: job.queue, like: job.id }));
  const data = { ...job, start, hasSamples: job.state === "held" }; // for its log
  const list = await loadSpawned(job, query, (soFar) => show({ ...data, list: soFar }));
  // A long search is not repeated for each change in the cluster.
  return { ...data, list, isSettled: Boolean(list?.isSlow) };
}

/** @param {Loaded<typeof load>} job */
export function view(job, { query }, { refresh, go, draw }) {
  const { ending } = job;
  const args = (job.job ?? ending)?.args;
  const isWorking = !ending && job.descendants?.running > 0;
  const ownState = job.journal?.is_suspended && job.state === "later" ? "suspended" : job.state;
  const { schedule } = job;
  const state = schedule?.run_state ?? (isWorking && ownState === "later" ? "held" : ownState);
  const actionFor = (action) =>
    planButton(
      action === "cancel" && ending ? "Stop spawned jobs" : LABELS[action],
      `/api/v1/bulk/jobs/${action}`,
      { ids: [job.id], force: Boolean(job.objection) },
      {
        style: action === "retry" ? "strong" : "",
        queue: job.queue,
        onDone: (response) => (action === "delete" && !response.refused.length ? go("/jobs") : refresh()),
      },
    );
  const due = job.failed_push_unix_ms;
  const unsent = due && { first_unix_ms: due, last_unix_ms: Math.max(due, ending?.ended_unix_ms ?? 0) };
  const isCancelled = isCleanlyCancelled(job);
  const cause = job.state === "done" || isCancelled ? "" : ending?.cause || job.job?.history?.at(-1)?.cause || "";
  return [
    pageHeader(
      [job.name || "(unknown function)", " ", badge(state)],
      job.can.map((action) => (action === "retry" && unsent ? unsentLink([unsent]) : actionFor(action))),
      job.pipeline &&
        job.state === "dead" &&
        giveUpButton(job.id, argumentRows(args), () => go(`/pipelines/${job.pipeline.id}`)),
    ),
    facts(
      ["Queue", link(`/queues/${job.queue}`, job.queue)],
      ["Function", job.name && link(`/functions/${encodeURIComponent(job.name)}`, job.name)],
      ["Schedule", schedule && link(`/schedules/${encodeURIComponent(schedule.name)}`, h("bdi", null, schedule.title))],
      [
        "Pipeline",
        job.pipeline && link(`/pipelines/${job.pipeline.id}`, pipelineTitle(/** @type {any} */ (job.pipeline))),
      ],
      [
        "Stage",
        job.pipeline &&
          link(`/pipelines/${job.pipeline.id}?${new URLSearchParams({ stage: job.stage, job: job.id })}`, job.stage),
      ],
      ["Started by", job.parent && parentLink(job.parent)],
      ["Enqueued", absoluteTime(job.created_unix_ms)],
      ["Last progress", progressText(job.last_progress)],
      ["Reason for cancelling", isCancelled && ending?.cause],
      ["Tags", tagLinks(job.tags.filter((tag) => tag !== SCHEDULE_TAG + schedule?.name))],
      ["ID", h("code", null, job.id)],
    ),
    cause
      ? h(
          "section",
          { class: "failed" },
          h("h2", null, job.state === "dead" ? "Why the job failed" : "Last error"),
          job.error !== cause.trim() && h("p", { class: "error-line" }, job.error),
          logText(cause),
        )
      : blank(),
    blockedWork(job) ?? blank(),
    job.descendants || job.list
      ? section(
          "Jobs that it has started",
          job.descendants && h("p", null, runProgress(job.descendants)),
          job.spawned && h("p", null, continueButtons(job, refresh)),
          job.list && spawnedList(job, job.list),
        )
      : blank(),
    job.state === "later" && job.journal?.waits.length ? blank() : (currentState(job) ?? blank()),
    job.journal ? journal(job, query, refresh) : blank(),
    lastLog(job, draw) ?? blank(),
    h(
      "div",
      { class: "two" },
      h(
        "div",
        null,
        args && section("Arguments", jsonText(args)),
        ending && job.state === "done" ? section("Result", jsonText(ending.result)) : null,
        job.attempts.length
          ? section(
              "Attempts",
              h(
                "ol",
                { class: "attempts" },
                attemptGroups(job).map((group) => attemptGroup(job, group, cause)),
              ),
            )
          : null,
      ),
      section("Timeline", h("div", { class: "card" }, timeline(job))),
    ),
    job.is_cut
      ? h(
          "p",
          null,
          link(`/jobs/${encodeURIComponent(job.id)}?full`, "Show long values in full"),
          " to read or copy them",
        )
      : args
        ? startForm("Start a copy", job.start, { go, draw })
        : null,
  ];
}

/** The buttons that start spawned jobs again. Those of a run go through its schedule, which knows about repeats. */
function continueButtons({ id, schedule, spawned }, onDone) {
  const options = { style: "small", onDone };
  if (schedule) return remedyButtons(schedule, id, schedule.remedies, options);
  const kinds = ["stopped", "failed", "interrupted"].filter((kind) => spawned[kind] > 0);
  return resumeButtons(kinds, `/api/v1/jobs/${encodeURIComponent(id)}/continue`, {}, options);
}

/** Whether a job was cancelled, and its cause is only the reason, without a traceback. */
const isCleanlyCancelled = ({ state, ending }) => state === "cancelled" && !ending?.cause.trim().includes("\n");

/** Keeps the journal in its place when the state changes, and so also what is typed into it. */
const blank = () => h("span", { hidden: true });

/** Where the job runs, or why it waits. */
function currentState(job) {
  if (job.state === "held") {
    const cancelled =
      job.cancel_reason == null ? null : h("p", { class: "bad" }, `Cancellation was requested: ${job.cancel_reason}`);
    return section(
      "Running",
      facts(
        ["Worker", link("/workers", job.worker)],
        [
          "Running since",
          job.started_unix_ms > 0 && [absoluteTime(job.started_unix_ms), ", ", elapsedTime(job.started_unix_ms)],
        ],
        ["Progress", progressText(job.progress)],
        ["Last progress", job.progressed_unix_ms > 0 && relativeTime(job.progressed_unix_ms)],
      ),
      cancelled,
    );
  }
  if (!["ready", "later", "parked"].includes(job.state)) return null;
  return section(
    "Why the job is waiting",
    h(
      "ul",
      { class: "reasons" },
      job.waits_for.map((reason) =>
        h(
          "li",
          null,
          reason.what === "time" && reason.target < NEVER_UNIX_MS && !job.job?.signals?.length
            ? ["It is due at ", absoluteTime(reason.target), ", ", relativeTime(reason.target)]
            : reason.words,
          reason.what === "gate" ? [" ", link(`/gates/${reason.name}`, "Show the gate")] : null,
          reason.what === "pause" ? [" ", resumeButton("Resume the queue", job.queue)] : null,
          reason.details?.length ? h("pre", null, reason.details.join("\n")) : null,
        ),
      ),
    ),
    job.waits_for.length ? null : emptyText("No reason is known."),
  );
}

/** For a job that keeps failing: the work that waits for it, and how the program can avoid that wait. */
function blockedWork(job) {
  if (!job.declaration) return null;
  const items = job.blocks.map((work) => h("li", null, h("bdi", null, work)));
  return section(
    "Work that waits for this job",
    items.length ? h("ul", { class: "reasons" }, items) : emptyText("None is known."),
    h("p", null, "If the error means a bad input, declare that with ", h("code", null, job.declaration), "."),
  );
}

const took = (ms) => (ms < 10_000 ? formatShortDuration(ms) : formatDuration(ms));

function timeline(job) {
  const steps = [[job.created_unix_ms, "enqueued"]];
  for (const group of attemptGroups(job)) {
    const [each] = group;
    const index = job.attempts.indexOf(each);
    const label = attemptLabel(job.attempts, index);
    if (group.length > 1) {
      steps.push([each.started_unix_ms, `attempt ${label} started`]);
      steps.push([
        group.at(-1).ended_unix_ms,
        `attempts ${attemptLabel(job.attempts, index, group.length)} failed with the same error`,
      ]);
      continue;
    }
    steps.push([each.started_unix_ms, `attempt ${label} started${each.worker ? ` on ${each.worker}` : ""}`]);
    if (each.ended_unix_ms)
      steps.push([
        each.ended_unix_ms,
        `attempt ${label} finished${each.started_unix_ms ? ` after ${took(each.ended_unix_ms - each.started_unix_ms)}` : ""}`,
      ]);
  }
  const runningLabel = attemptLabel([...job.attempts, { number: job.attempt }], job.attempts.length);
  steps.push([job.started_unix_ms, `attempt ${runningLabel} started on ${job.worker}`, "held"]);
  if (job.job?.due_unix_ms < NEVER_UNIX_MS && job.state === "later") steps.push([job.job.due_unix_ms, "due"]);
  if (job.ending) steps.push([job.ending.ended_unix_ms, job.state, job.state]);
  return h(
    "ol",
    { class: "timeline" },
    steps
      .filter(([at]) => at)
      .map(([at, what, state = ""]) => h("li", { "data-state": state }, absoluteTime(at), " ", what)),
  );
}

/** The attempts, with consecutive ones that failed with the same error in one group. */
function attemptGroups({ attempts }) {
  const groups = [];
  for (const next of attempts) {
    const last = groups.at(-1)?.at(-1);
    if (last?.cause && last.cause === next.cause && last.number < next.number) groups.at(-1).push(next);
    else groups.push([next]);
  }
  return groups;
}

const errorOf = (cause, shownCause) =>
  cause === shownCause
    ? h("p", { class: "quiet" }, "The error is shown above.")
    : h("pre", { tabindex: 0 }, coloured(cause));

function attemptGroup(job, group, shownCause) {
  const [first] = group;
  const at = job.attempts.indexOf(first);
  if (group.length === 1)
    return attempt(job, first, at, shownCause, job.state === "done" && first === job.attempts.at(-1));
  const items = group.map((member, index) => attempt(job, member, at + index, first.cause, false));
  return h(
    "li",
    { "data-key": `group ${at}` },
    h("h3", null, `Attempts ${attemptLabel(job.attempts, at, group.length)} `, badge("failed")),
    errorOf(first.cause, shownCause),
    h("details", null, h("summary", null, "Show each attempt"), h("ol", { class: "attempts" }, items)),
  );
}

function attempt(job, each, at, shownCause, hasResult) {
  const wasCancelled = isCleanlyCancelled(job) && each.cause === job.ending?.cause;
  const failed = Boolean(each.cause) && !wasCancelled;
  return h(
    "li",
    { "data-key": `${at} ${each.number}` },
    h(
      "h3",
      null,
      `Attempt ${attemptLabel(job.attempts, at)}`,
      " ",
      failed ? badge("failed") : wasCancelled ? badge("cancelled") : hasResult && badge("done"),
      " ",
      h("small", null, each.worker, each.started_unix_ms > 0 && [" ", absoluteTime(each.started_unix_ms)]),
    ),
    failed ? errorOf(each.cause, shownCause) : null,
    hasLog(each) && at !== lastLogIndex(job) && h("details", null, h("summary", null, "Log"), attemptLog(job, at)),
  );
}

const hasLog = (attempt) => Boolean(attempt.log) || attempt.may_have_more_log;

/** The finished attempt whose log is shown open; -1 for none. */
function lastLogIndex({ state, attempts }) {
  if (state === "held") return -1;
  return attempts.at(-1)?.may_have_more_log ? attempts.length - 1 : attempts.findLastIndex(({ log }) => log);
}

/** @param {Loaded<typeof load>} job */
function lastLog(job, draw) {
  if (job.state === "held") return section("Live log", liveLog(job, draw));
  const index = lastLogIndex(job);
  return index < 0 ? null : section(`Log of attempt ${attemptLabel(job.attempts, index)}`, attemptLog(job, index));
}

/** The log of the running attempt. It is requested beside the page, since a worker may be slow to send it. */
function liveLog({ id, attempt }, draw) {
  if (log?.id !== id || log.attempt !== attempt) log = { id, attempt, text: null, problem: "", nextAt: 0 };
  if (Date.now() >= log.nextAt && !document.hidden) readLog(log).then(draw);
  return [
    log.text
      ? h(
          "div",
          { role: "log", "aria-label": "Log" },
          searchableLog(
            log.text,
            `${id} running`,
            log.isCut ? `/api/v1/jobs/${encodeURIComponent(id)}/log/full` : "",
            attempt,
            true,
          ),
        )
      : !log.problem && emptyText(log.text === null ? "Loading…" : "The log is empty."),
    log.problem && h("p", { class: "bad" }, log.problem),
  ];
}

async function readLog(current) {
  current.nextAt = Infinity;
  try {
    const { text, is_cut: isCut } = await get(`/api/v1/jobs/${encodeURIComponent(current.id)}/log/last`);
    current.problem = text === null ? "The worker has not sent the log." : "";
    current.text = text ?? current.text;
    current.isCut ||= isCut;
  } catch (error) {
    current.problem = `The log cannot be read: ${error.message}`;
  }
  current.nextAt = Date.now() + LOG_MS;
}
