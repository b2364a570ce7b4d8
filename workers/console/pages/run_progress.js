// The progress of the jobs that a schedule's run has spawned, and the buttons that stop and continue them.

import { h } from "./dom.js";
import { formatDuration, formatNumber } from "./format.js";
import { planButton } from "./plan_dialog.js";
import { apiPath, nameOf, stopRunsButton } from "./schedule_actions.js";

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
  const options = { subject: nameOf(schedule), style: "small", onDone: refresh };
  const path = `${apiPath(schedule)}/continue-run`;
  return [
    waiting > 0 && stopRunsButton(schedule, refresh),
    stopped > 0 && planButton("Continue", path, { run: run.id }, options),
    failed > 0 && planButton("Retry failed", path, { run: run.id, failed: true }, options),
  ];
}
