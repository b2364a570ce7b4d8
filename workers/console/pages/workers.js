// The live workers.

import { get } from "./api.js";
import { h } from "./dom.js";
import { badge, emptyText, link, pageHeader, pill, table } from "./components.js";
import { formatDuration, formatNumber, plural } from "./format.js";
import { planButton } from "./plan_dialog.js";

const JOBS_SHOWN = 5;

export const topic = "all";
export const title = () => "Workers";

export const load = () => get("/api/v1/workers");

/** @param {Loaded<typeof load>} workers */
export function view(workers, _route, { refresh }) {
  return [
    pageHeader("Workers"),
    workers.length
      ? table(
          plural(workers.length, "worker"),
          [
            [
              "worker",
              (worker) => [h("strong", null, worker.name), h("small", null, `${worker.host}, process ${worker.pid}`)],
            ],
            ["queues", (worker) => (worker.queue_patterns.length ? worker.queue_patterns : worker.queues).map(pill)],
            [
              "busy",
              (worker) => [
                h("progress", { value: worker.held, max: Math.max(1, worker.slots), "aria-hidden": "true" }),
                ` ${worker.held} of ${worker.slots}`,
              ],
              "short",
            ],
            [
              "running",
              (worker) => [
                worker.jobs
                  .slice(0, JOBS_SHOWN)
                  .map((job) =>
                    h(
                      "div",
                      null,
                      link(`/jobs/${job.id}`, job.name),
                      job.started_unix_ms ? ` ${formatDuration(Date.now() - job.started_unix_ms)}` : " waiting",
                    ),
                  ),
                worker.held > JOBS_SHOWN
                  ? link(`/jobs?state=held&worker=${worker.name}`, `and ${worker.held - JOBS_SHOWN} more`)
                  : null,
              ],
              "short",
            ],
            ["done", (worker) => formatNumber(worker.done), "number"],
            ["failed", (worker) => formatNumber(worker.failed), "number"],
            ["uptime", (worker) => formatDuration(Date.now() - worker.started_unix_ms), "short"],
            [
              "functions",
              (worker) =>
                worker.functions
                  ? h(
                      "details",
                      null,
                      h("summary", null, plural(worker.functions.length, "function")),
                      worker.functions.map((name) => h("div", null, name)),
                    )
                  : "?",
              "short",
            ],
            [
              "",
              (worker) =>
                worker.ending
                  ? badge(worker.ending)
                  : ["Drain", "Stop"].map((verb) =>
                      planButton(verb, `/api/v1/workers/${worker.name}/${verb.toLowerCase()}`, {}, { onDone: refresh }),
                    ),
              "acts",
            ],
          ],
          workers,
        )
      : emptyText("No worker is running. Start one: ", h("code", null, "coord worker start -A shop:app")),
  ];
}
