// The progress of the jobs that a job or a scheduled run has started, and the buttons that stop and continue them.

import { h } from "./dom.js";
import { formatDuration, formatNumber } from "./format.js";
import { planButton } from "./plan_dialog.js";
import { apiPath, nameOf, stopRunsButton } from "./schedule_actions.js";

/** A bar with the counts, the time left and the last error; nothing for a run that has spawned no jobs. */
export function runProgress(progress) {
  if (!progress) return null;
  const { total, done, waiting, retrying, failed, interrupted, stopped, cancelled, error, left_ms: leftMs } = progress;
  const counts = Object.entries({ waiting, "of them retrying": retrying, failed, interrupted, stopped, cancelled })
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
  const options = { subject: nameOf(schedule), style: "small", onDone: refresh };
  return [
    run.progress.waiting > 0 && stopRunsButton(schedule, refresh),
    ...remedyButtons(schedule, run.id, schedule.activity.remedies[run.id] ?? [], options),
  ];
}

/** The buttons that complete a scheduled run, for the remedies that the server has listed. */
export function remedyButtons(schedule, run, remedies, options) {
  return [
    ...resumeButtons(remedies, `${apiPath(schedule)}/continue-run`, { run }, options),
    remedies.includes("corrected") &&
      planButton("Send corrected text", `${apiPath(schedule)}/correct-run`, { run }, options),
  ];
}

/** The buttons that start some of the kinds "stopped", "failed" and "interrupted" of jobs again. */
export function resumeButtons(kinds, path, body, options) {
  return [
    kinds.includes("stopped") && planButton("Continue", path, body, options),
    kinds.includes("failed") && planButton("Retry failed", path, { ...body, failed: true }, options),
    kinds.includes("interrupted") && planButton("Repeat interrupted", path, { ...body, interrupted: true }, options),
  ];
}
