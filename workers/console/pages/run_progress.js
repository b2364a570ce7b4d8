// The progress of the jobs that a schedule's run has spawned, and the buttons that stop and continue them.

import { actionButton, beforeAndAfter } from "./components.js";
import { h } from "./dom.js";
import { formatDue, formatDuration, formatNumber, plural } from "./format.js";
import { apiPath, nameOf } from "./schedule_actions.js";

/** A bar with the counts, the time left and the last error; nothing for a run that has spawned no jobs. */
export function runProgress(progress) {
  if (!progress) return null;
  const { total, done, waiting, retrying, failed, stopped, cancelled, error, left_ms: leftMs } = progress;
  const counts = Object.entries({ waiting, "of them retrying": retrying, failed, stopped, cancelled })
    .filter(([, count]) => count > 0)
    .map(([word, count]) => `${formatNumber(count)} ${word}`);
  const left = leftMs === null ? [] : [`about ${formatDuration(Math.ceil(leftMs / 1000) * 1000)} left`];
  return [
    h(
      "small",
      null,
      h("progress", { value: done, max: total, "aria-hidden": "true" }),
      [`${formatNumber(done)} of ${formatNumber(total)} done`, ...counts, ...left].join(", "),
    ),
    error && h("small", { class: "bad", dir: "auto" }, error),
  ];
}

/** The buttons for a run's waiting, stopped and failed jobs. */
export function progressButtons(schedule, run, refresh) {
  if (!run.progress) return [];
  const { waiting, stopped, failed } = run.progress;
  const button = (label, action, body, question, row, effect) =>
    actionButton(label, `${apiPath(schedule)}/${action}`, body, {
      question,
      details: beforeAndAfter([row], effect),
      subject: nameOf(schedule),
      style: "small",
      onDone: refresh,
    });
  return [
    waiting > 0 &&
      button(
        "Stop runs",
        "stop-runs",
        {},
        `Stop the runs of ${nameOf(schedule)}?`,
        [plural(waiting, "job"), "waiting", "stopped"],
        "No further job of this schedule's runs starts. You can continue this run later.",
      ),
    stopped > 0 &&
      button(
        "Continue",
        "continue-run",
        { run: run.id },
        `Continue the run of ${formatDue(run)}?`,
        [plural(stopped, "job"), "stopped", "waiting"],
        "They run with their original message, even if you have edited it since. Finished jobs do not run again.",
      ),
    failed > 0 &&
      button(
        "Retry failed",
        "continue-run",
        { run: run.id, failed: true },
        `Retry the failed jobs of ${formatDue(run)}?`,
        [plural(failed, "job"), "failed", "waiting"],
        "They run with their original message. A job that was interrupted may already have sent it.",
      ),
  ];
}
