// The runs of one schedule and its backfill, as sections of the schedule's page.

import { isAllowed, post } from "./api.js";
import { formValues, h } from "./dom.js";
import {
  actionButton,
  askToConfirm,
  badge,
  emptyText,
  errorText,
  link,
  notify,
  relativeTime,
  section,
  table,
} from "./components.js";
import { plural } from "./format.js";

const CAUSES = {
  due: "it was due",
  run: "a user ran it",
  backfill: "of a backfill",
  buffered: "the previous run had ended",
};

/** The page of the job or pipeline that a schedule has started. */
export const pageOf = (id) => (id.includes(":") ? `/jobs/${id}` : `/pipelines/${id}`);

/** The sections for a schedule, given the response of its `/runs`. */
export function runSections(schedule, { runs, backfill }, refresh) {
  const at = `/api/schedules/${schedule.name}`;
  const skipped = schedule.state.skipped_in_a_row;
  return [
    section(
      "Runs",
      skipped
        ? h(
            "p",
            { class: "bad" },
            `It has skipped ${plural(skipped, "due time")} because the previous run had not ended.`,
          )
        : null,
      runs.length ? runTable(at, runs, refresh) : emptyText("It has not run yet."),
    ),
    backfill ? progress(`${at}/backfill`, backfill, refresh) : backfillForm(`${at}/backfill`, refresh),
  ];
}

/** Whether a run comes from "Run now", so that its time is no due time of the rule. */
const isAdHoc = (run) => run.cause === "run" && run.due_unix_ms === run.fired_unix_ms;

function runTable(at, runs, refresh) {
  const again = (run) =>
    actionButton(
      "Run again",
      `${at}/run`,
      { due: run.due },
      { question: `Run ${run.due_text} again?`, onDone: refresh },
    );
  return table(
    "Newest first",
    [
      ["due", (run) => link(pageOf(run.id), run.due_text)],
      ["state", (run) => badge(run.state)],
      ["started", (run) => relativeTime(run.fired_unix_ms)],
      ["because", (run) => CAUSES[run.cause]],
      ["error", (run) => h("span", { class: "cause" }, run.error)],
      ["", (run) => (["waiting", "running"].includes(run.state) || isAdHoc(run) ? null : again(run)), "acts"],
    ],
    [...runs].reverse(),
    (run) => run.id,
  );
}

function progress(path, backfill, refresh) {
  const reloads = { onDone: refresh };
  const question = "Cancel the backfill, including its runs that have not ended?";
  return section(
    "Backfill",
    h("p", null, `At present, ${backfill.text}.`),
    h(
      "div",
      { class: "acts" },
      backfill.paused
        ? actionButton("Resume the backfill", `${path}/resume`, {}, reloads)
        : actionButton("Pause the backfill", `${path}/pause`, {}, reloads),
      actionButton("Cancel the backfill", `${path}/cancel`, {}, { question, ...reloads }),
    ),
  );
}

function backfillForm(path, refresh) {
  if (!isAllowed(path)) return null;
  const start = async (event) => {
    event.preventDefault();
    const { first, last, only, max_running } = formValues(event.currentTarget);
    const body = {
      first,
      last: last || null,
      failed: only.includes("failed"),
      missing: only.includes("missing"),
      max_running: max_running ? Number(max_running) : null,
    };
    try {
      const { dues, text } = await post(path, { ...body, dry_run: true });
      if (!dues.length) notify("This period has no such due time.", "bad");
      else if (await askToConfirm(`Start ${plural(dues.length, "run")}? ${text}`, "Start the backfill")) {
        await post(path, body);
        notify("The backfill is started");
        await refresh();
      }
    } catch (error) {
      notify(errorText(error), "bad");
    }
  };
  const field = (label, properties) => h("label", null, label, h("input", { ...properties, "data-own": true }));
  const choices = ["all", "failed", "missing", "failed or missing"].map((each) => h("option", null, each));
  return h(
    "details",
    { "data-key": "backfill" },
    h("summary", null, "Backfill past days"),
    h(
      "form",
      { class: "form", onsubmit: start },
      field("First day", { name: "first", type: "date", required: true }),
      field("Last day; empty for today", { name: "last", type: "date" }),
      h("label", null, "Due times", h("select", { name: "only", "data-own": true }, choices)),
      field("Runs at once; empty to follow the schedule", { name: "max_running", type: "number", min: 1 }),
      h("div", { class: "acts" }, h("button", { class: "strong" }, "Show the days")),
    ),
  );
}
