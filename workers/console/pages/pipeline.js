// One pipeline: its stages as a graph and on a time axis, down to each job, and the possible actions.

import { get } from "./api.js";
import { h } from "./dom.js";
import { displayJson } from "./json.js";
import { conditions } from "./gates.js";
import { absoluteTime, badge, facts, link, pageHeader, section, stageState } from "./components.js";
import { formatShortDuration, pipelineTitle, plural } from "./format.js";
import { argumentRows, giveUpButton, reasonField, rejectButton } from "./questions.js";
import { approvalDetails, inputWarnings, readReview, reviewDetails } from "./run_questions.js";
import { resetGraph, stageGraph } from "./stage_graph.js";
import { jobRow } from "./stage_job.js";
import { detail, timeAxis } from "./time_axis.js";
import { planButton } from "./plan_dialog.js";

const FAILED_SHOWN = 10;
const FAILED_STAGES_SHOWN = 5;
const ENDED = ["done", "failed", "cancelled", "skipped"];

export const topic = "all"; // the progress of a stage is that of its jobs
export const title = ({ name }) => `Pipeline ${name}`;
export const enter = resetGraph;

/** The query names the selected `stage`, the job `after` which its list begins, and the selected `job`. */
export async function load({ name, query }) {
  const data = await get(`/api/v1/pipelines/${name}/details?brief=true`);
  const others = ["failed", "gate", "running", "cancelled"].flatMap((state) =>
    data.stages.filter((each) => stateOf(data, each) === state),
  );
  const urgent = [...failedStages(data), ...others];
  const selected = data.stages.find((each) => each.name === query.get("stage")) ?? urgent[0] ?? data.stages.at(-1);
  const at = `/api/v1/pipelines/${name}/stages/${encodeURIComponent(selected.name)}`;
  const after = query.get("after") ?? "";
  const unlessGone = (error) => (error.status === 404 ? null : Promise.reject(error)); // its stage may run anew
  const [page, job, approvals, review] = await Promise.all([
    get(`${at}?after=${encodeURIComponent(after)}`),
    query.has("job") ? get(`${at}/jobs/${encodeURIComponent(query.get("job"))}`).catch(unlessGone) : null,
    get(`/api/v1/approvals?id=${data.id}`),
    readReview(`/api/v1/pipelines/${data.id}`),
  ]);
  const title = pipelineTitle(data);
  return { ...data, title, selected, after, page, job, review, needsApproval: data.id in approvals };
}

/** @param {Loaded<typeof load>} data */
export function view(data, _route, { refresh, draw }) {
  const at = `/api/v1/pipelines/${data.id}`;
  const reloads = { onDone: refresh, subject: data.title };
  const strong = { style: "strong", ...reloads };
  const runs = ["running", "stopping"].includes(data.state);
  const unended = data.stages.filter((stage) => !ENDED.includes(stage.state));
  const cleansUp = runs && unended.some((stage) => stage.when === "always");
  return [
    pageHeader(
      [data.title, " ", badge(data.needsApproval ? "approval" : data.is_rejected ? "rejected" : data.state)],
      data.stages.flatMap((stage) =>
        stage.signals.map((name) =>
          planButton(
            `Approve ${name}`,
            `${at}/signals`,
            { name },
            {
              details: approvalDetails(at, name, { allowsOutdated: true }),
              ...strong,
            },
          ),
        ),
      ),
      data.stages.flatMap((stage) =>
        stage.approvals.map((name) => rejectButton(`Reject ${name}`, `${at}/reject`, { name }, reloads)),
      ),
      canRetry(data) && planButton(data.is_rejected ? "Ask for approval again" : "Retry", `${at}/retry`, {}, strong),
      runs && planButton("Cancel", `${at}/cancel`, {}, reloads),
      cleansUp && planButton("Skip cleanup and cancel", `${at}/cancel`, { hard: true }, reloads),
    ),
    facts(
      ["Schedule", data.schedule && link(`/schedules/${data.schedule}`, data.schedule)],
      ["Data of", data.period],
      ["Started", absoluteTime(data.started_unix_ms)],
      [
        runs ? "Running for" : "Duration",
        formatShortDuration((data.ended_unix_ms || Date.now()) - data.started_unix_ms),
      ],
      ["Retries", data.retries || ""],
      ["Started by", data.user],
      ["Parameters", Object.keys(data.info?.params ?? {}).length > 0 && h("code", null, displayJson(data.info.params))],
      ["ID", h("code", null, data.id)],
    ),
    failure(data) ?? (data.cause ? h("p", { class: "bad" }, data.cause) : null),
    data.replaced_by && replacementNote(data.replaced_by),
    data.unchanged_at &&
      h(
        "p",
        null,
        `Checked and found unchanged at stage ${data.unchanged_at}. The results of `,
        link(`/pipelines/${data.results_in}`, "the earlier run"),
        " still apply.",
      ),
    inputWarnings(data),
    reviewDetails(data.review, at),
    data.stages
      .flatMap((stage) => stage.partitions.filter((report) => report.late))
      .map(({ late }) => h("p", { class: "bad" }, `This run is outdated: ${late} succeeded after its gate opened.`)),
    stageGraph(
      data.stages.map((stage) => ({ ...stage, ...summary(data, stage), isSelected: stage === data.selected })),
      draw,
    ),
    section("Timeline", timeAxis(data.stages.map((stage) => stageRow(data, stage, refresh)))),
  ];
}

const canRetry = (data) =>
  !data.replaced_by &&
  (["failed", "cancelled"].includes(data.state) || (data.state === "running" && failedStages(data).length > 0));

/** Whether the jobs of a stage that did not succeed were all cancelled, as after the failure of another. */
const isOnlyCancelled = (stage) =>
  stage.failures > 0 && Object.values(stage.failed).every((state) => state === "cancelled");

/** The stages that have failed by themselves, the earliest first. */
const failedStages = (data) =>
  data.stages
    .filter((stage) => stage.state === "failed" && !isOnlyCancelled(stage))
    .sort((a, b) => a.since_unix_ms - b.since_unix_ms);

/** The error of the selected stage if that has failed, or else of the first that has. */
function failure(data) {
  const failed = failedStages(data);
  const stage = failed.includes(data.selected) ? data.selected : failed[0];
  if (!stage) return null;
  const error = stage.errors.find((each) => stage.failed[each.job] !== "cancelled");
  const others = failed.filter((each) => each !== stage);
  return h(
    "section",
    { class: "failed stage-failure" },
    h("h2", null, "Stage ", link(pathTo(data, stage, error ? { job: error.job } : {}), stage.name), " has failed"),
    h("pre", { tabindex: 0 }, error ? `${error.name} ${displayJson(error.args)}\n${error.cause}` : stage.cause),
    others.length > 0 &&
      h(
        "p",
        null,
        "Also failed: ",
        others.slice(0, FAILED_STAGES_SHOWN).map((each, at) => [at > 0 && ", ", link(pathTo(data, each), each.name)]),
        others.length > FAILED_STAGES_SHOWN && ` and ${others.length - FAILED_STAGES_SHOWN} more`,
      ),
  );
}

const pathTo = (data, stage, more = {}) =>
  `/pipelines/${data.id}?${new URLSearchParams({ stage: stage.name, ...more })}`;
const neededBy = (data, stage) => data.stages.filter((each) => stage.needs.includes(each.name));

/** The state of a stage; "gate" if it waits although the stages before it have ended. */
function stateOf(data, stage) {
  if (
    stage.waits_for &&
    !stage.waits_for.holds &&
    stage.when === "success" &&
    neededBy(data, stage).every((each) => ENDED.includes(each.state))
  )
    return "gate";
  return stageState(stage);
}

function summary(data, stage) {
  const state = stateOf(data, stage);
  const note =
    state === "gate" ? `waiting for ${stage.signals[0] ?? "its gate"}` : stage.opened_unix_ms ? progress(stage) : state;
  return { state, note, path: pathTo(data, stage) };
}

function stageRow(data, stage, refresh) {
  const row = {
    key: stage.name,
    id: `stage-${stage.name}`,
    label: stage.name,
    spans: spansOf(data, stage),
    ...summary(data, stage),
  };
  if (stage !== data.selected) return row;
  const { job, page, after } = data;
  const jobs = new Map([...page.jobs, ...(job ? [job] : [])].map((each) => [each.id, each]));
  return {
    ...row,
    details: !job && details(data, stage, refresh),
    children: [...jobs.values()].map((each) =>
      jobRow(
        each,
        pathTo(data, stage, { after, job: each.id }),
        each === job,
        `/api/v1/pipelines/${data.id}/stages/${encodeURIComponent(stage.name)}`,
      ),
    ),
    footer: (after || page.after) && [
      after && link(row.path, "← First jobs"),
      " ",
      page.after && link(pathTo(data, stage, { after: page.after }), "More jobs →"),
    ],
  };
}

/** The wait of a stage since those before it have ended, and its work. */
function spansOf(data, stage) {
  const [state, opened] = [stateOf(data, stage), stage.opened_unix_ms];
  const ends = neededBy(data, stage).map((each) => (ENDED.includes(each.state) ? each.since_unix_ms : Infinity));
  const from = Math.max(data.started_unix_ms, ...ends);
  const wait = {
    from,
    to: opened || Date.now(),
    isWait: true,
    state: opened ? "later" : "gate",
    title: "waited to open",
  };
  if (!opened && ENDED.includes(state) && from < stage.since_unix_ms)
    return [{ ...wait, to: stage.since_unix_ms, state, title: "waited, and did not open" }];
  if (!opened) return state === "gate" ? [wait] : [];
  const work = { from: opened, to: ENDED.includes(state) ? stage.since_unix_ms : Date.now(), state, title: state };
  return from < opened ? [wait, work] : [work];
}

function details(data, stage, refresh) {
  const at = `/api/v1/pipelines/${data.id}`;
  const reloads = { onDone: refresh, subject: data.title };
  const retry = (label, again) => planButton(label, `${at}/retry`, { stage: stage.name, again }, reloads);
  const decide = (label, action) =>
    planButton(
      label,
      `${at}/stages/${encodeURIComponent(stage.name)}/${action}`,
      {},
      { fields: reasonField, ...reloads },
    );
  const when = { failure: "only after a failure", always: "also after a failure or a cancellation" };
  const failed = Object.entries(stage.failed).slice(0, FAILED_SHOWN);
  const earlierFailures = Object.entries(stage.earlier_failures).map(([job, error]) =>
    h("p", null, link(`/jobs/${job}`, job), ` ${error}`),
  );
  const before = neededBy(data, stage).map((each, index) => [index > 0 && ", ", link(pathTo(data, each), each.name)]);
  return [
    h("h3", null, stage.name, " ", badge(stageState(stage))),
    facts(
      ["Jobs", progress(stage)],
      ["Opened", absoluteTime(stage.opened_unix_ms)],
      ["Retry rounds", stage.rounds || ""],
      ["Runs", when[stage.when]],
      ["Depends on", before.length > 0 && before],
    ),
    stage.errors.length === 0 && h("p", stage.cause_code === "unchanged" ? null : { class: "bad" }, stage.cause),
    stage.unrun.map((text) => h("p", { class: "bad" }, text)),
    stage.version_warning && h("p", null, `ctx.data_version has no effect, because ${stage.version_warning}.`),
    detail(
      "Opened because",
      stage.state !== "waiting" && stage.opened_by.length > 0 && h("p", null, stage.opened_by.join("; ")),
    ),
    detail("Opens when", stage.waits_for && conditions(stage.waits_for)),
    stage.partitions.map(partitionReport),
    detail("Failed before the repair", earlierFailures.length > 0 && earlierFailures),
    detail(
      "Failed jobs",
      failed.length > 0 && failed.map(([job, state]) => failedJob(data, stage, job, state, refresh)),
    ),
    h(
      "div",
      { class: "acts" },
      ENDED.includes(data.state) &&
        ["failed", "cancelled", "done"].includes(stage.state) &&
        (data.state !== "done" || stage.failures > 0) &&
        retry(`Retry from ${stage.name}`, false),
      ENDED.includes(data.state) && stage.state === "done" && retry(`Rerun ${stage.name}`, true),
      stage.can_open_gate && decide("Open gate", "open-gate"),
      (["failed", "cancelled"].includes(stage.state) || (stage.state === "waiting" && !stage.opened_unix_ms)) &&
        decide("Mark as done", "mark-done"),
    ),
  ];
}

const nameList = ({ count, names }) =>
  names.join(", ") + (count > names.length ? ` and ${count - names.length} more` : "");

const partitionReport = (report) =>
  detail(`Partitions of queue ${report.queue}`, [
    facts(
      ["Succeeded", nameList(report.succeeded) || "none"],
      ["Failed", nameList(report.failed)],
      ["Running", nameList(report.running)],
      ["Not arrived", nameList(report.not_arrived)],
    ),
    report.has_expired && h("p", { class: "bad" }, "Old records have expired, so these lists may be incomplete."),
  ]);

/** A scheduled time that was marked as done has a run whose ID is all zeros. */
const replacementNote = (id) =>
  /^0+$/.test(id)
    ? h("p", null, "The scheduled time of this run was marked as done.")
    : h(
        "p",
        null,
        "This run was replaced by ",
        link(id.includes(":") ? `/jobs/${id}` : `/pipelines/${id}`, "a later run"),
        ".",
      );

function failedJob(data, stage, job, state, refresh) {
  const failure = stage.errors.find((each) => each.job === job);
  return [
    h("p", null, link(pathTo(data, stage, { job }), job), " ", badge(state)),
    failure && h("pre", { tabindex: 0 }, `${failure.name} ${displayJson(failure.args)}\n${failure.cause}`),
    h("div", { class: "acts" }, giveUpButton(job, argumentRows(failure?.args), refresh)),
  ];
}

function progress(stage) {
  const failed = stage.failures;
  const all = Math.max(stage.listed, stage.open + stage.done + failed);
  if (!all) return "no jobs yet";
  return [
    `${stage.done} of ${plural(all, "job")} done`,
    stage.open ? `, ${stage.open} unfinished` : "",
    failed ? `, ${failed} ${isOnlyCancelled(stage) ? "cancelled" : "failed"}` : "",
  ].join("");
}
