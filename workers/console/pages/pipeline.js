// One pipeline: a diagram of its stages, what each waits for, and the possible actions.

import { get } from "./api.js";
import { h } from "./dom.js";
import { toJson } from "./json.js";
import { conditions } from "./gates.js";
import { actionButton, badge, elapsedTime, link, pageHeader, relativeTime, section } from "./components.js";
import { plural } from "./format.js";

const WIDE = 168,
  HIGH = 58,
  GAP_X = 48,
  GAP_Y = 18;
const FAILED_SHOWN = 10;

export const topic = "all"; // the progress of a stage is that of its jobs
export const title = ({ name }) => `Pipeline ${name}`;
export const load = ({ name }) => get(`/api/pipelines/${name}?brief=1`);

export function view(data, _route, { refresh }) {
  const at = `/api/pipelines/${data.id}`;
  const reloads = { onDone: refresh };
  const runs = ["running", "stopping"].includes(data.state);
  const cleansUp =
    runs &&
    data.stages.some((stage) => stage.when === "always" && ["waiting", "open", "running"].includes(stage.state));
  return [
    pageHeader(
      [data.title, " ", badge(data.state)],
      data.stages.flatMap((stage) =>
        stage.signals.map((signal) =>
          actionButton(
            `Approve ${signal}`,
            `${at}/signal`,
            { signal },
            { question: `Approve ${signal} for ${data.title}?`, style: "strong", ...reloads },
          ),
        ),
      ),
      data.state === "failed" || data.state === "cancelled"
        ? actionButton(
            "Retry",
            `${at}/retry`,
            {},
            { question: `Continue ${data.title}? Its failed jobs run again.`, style: "strong", ...reloads },
          )
        : null,
      runs
        ? actionButton(
            "Cancel",
            `${at}/cancel`,
            {},
            {
              question: `Cancel ${data.title}? Waiting jobs are cancelled, and running ones are asked to end.${cleansUp ? " Its clean-up still runs." : ""}`,
              ...reloads,
            },
          )
        : null,
      cleansUp
        ? actionButton(
            "Skip clean-up and cancel",
            `${at}/cancel`,
            { hard: true },
            { question: `Cancel ${data.title}, including the stages that always run?`, ...reloads },
          )
        : null,
    ),
    h(
      "p",
      { class: "quiet" },
      data.id,
      ", started ",
      relativeTime(data.started_unix_ms),
      data.schedule ? [" by schedule ", link(`/schedules/${data.schedule}`, data.schedule)] : null,
    ),
    data.cause ? h("p", { class: "bad" }, data.cause) : null,
    diagram(data.stages),
    section(
      "Stages",
      data.stages.map((stage) =>
        h(
          "section",
          { class: "stage", "data-key": stage.name, id: `stage-${stage.name}` },
          h("h3", null, stage.name, " ", badge(stage.state), " ", h("small", null, elapsedTime(stage.since_unix_ms))),
          h("p", null, progress(stage)),
          stage.when === "success"
            ? null
            : h(
                "p",
                { class: "quiet" },
                stage.when === "failure"
                  ? "It runs only after a failure."
                  : "It runs also after a failure or a cancel.",
              ),
          stage.cause ? h("p", { class: "bad" }, stage.cause) : null,
          stage.unrun.map((text) => h("p", { class: "bad" }, text)),
          stage.state === "waiting"
            ? null
            : (stage.opened_by ?? []).map((text) => h("p", { class: "quiet" }, `It opened because ${text}`)),
          stage.waits_for ? ["It opens when", conditions(stage.waits_for)] : null,
          Object.entries(stage.failed)
            .slice(0, FAILED_SHOWN)
            .map(([job, state]) => failedJob(stage, job, state)),
          !runs && ["failed", "cancelled", "done"].includes(stage.state) && (data.state !== "done" || stage.failures)
            ? actionButton(
                `Retry from ${stage.name}`,
                `${at}/retry`,
                { stage: stage.name },
                { question: `Continue ${data.title} from ${stage.name}?`, ...reloads },
              )
            : null,
          !runs && stage.state === "done"
            ? actionButton(
                `Run ${stage.name} anew`,
                `${at}/retry`,
                { stage: stage.name, again: true },
                {
                  question: `Run ${stage.name} and the stages after it anew? Their results are deleted, and successful jobs are repeated.`,
                  ...reloads,
                },
              )
            : null,
        ),
      ),
    ),
  ];
}

function failedJob(stage, job, state) {
  const failure = stage.errors.find((each) => each.job === job);
  return [
    h("p", null, link(`/jobs/${job}`, job), " ", badge(state)),
    failure ? h("pre", null, `${failure.name} ${toJson(failure.args)}\n${failure.cause}`) : null,
  ];
}

function progress(stage) {
  const failed = stage.failures;
  const all = Math.max(stage.listed, stage.open + stage.done + failed);
  if (!all) return "no jobs yet";
  return [
    `${stage.done} of ${plural(all, "job")} done`,
    stage.open ? `, ${stage.open} open` : "",
    failed ? `, ${failed} failed` : "",
  ].join("");
}

/** The stages from left to right, each after those that it depends on. */
function diagram(stages) {
  const depth = {};
  const byName = Object.fromEntries(stages.map((stage) => [stage.name, stage]));
  const depthOf = (name) =>
    (depth[name] ??= Math.max(-1, ...byName[name].needs.filter((need) => need in byName).map(depthOf)) + 1);
  const columns = [];
  for (const { name } of stages) {
    columns[depthOf(name)] ??= [];
    columns[depthOf(name)].push(name);
  }
  const most = Math.max(...columns.map((column) => column.length));
  const at = {};
  for (const [x, column] of columns.entries()) {
    for (const [y, name] of column.entries()) {
      at[name] = { x: x * (WIDE + GAP_X) + 2, y: (y + (most - column.length) / 2) * (HIGH + GAP_Y) + 2 };
    }
  }
  const width = columns.length * (WIDE + GAP_X) - GAP_X + 4;
  const height = most * (HIGH + GAP_Y) - GAP_Y + 4;
  const edge = (from, to) => {
    const x1 = at[from].x + WIDE,
      y1 = at[from].y + HIGH / 2,
      x2 = at[to].x,
      y2 = at[to].y + HIGH / 2;
    return h("path", {
      class: "edge",
      "data-state": byName[from].state,
      d: `M${x1},${y1}C${x1 + GAP_X / 2},${y1} ${x2 - GAP_X / 2},${y2} ${x2},${y2}`,
    });
  };
  const short = (text, most) => (text.length > most ? `${text.slice(0, most - 1)}…` : text);
  return h(
    "div",
    {
      class: "drawing",
      tabindex: 0,
      role: "group",
      "aria-label": "Stages from left to right; the list below has the same information",
    },
    h(
      "svg",
      { width, height, viewBox: `0 0 ${width} ${height}`, "aria-hidden": "true" },
      stages.flatMap((stage) => stage.needs.filter((need) => need in byName).map((need) => edge(need, stage.name))),
      stages.map((stage) =>
        h(
          "g",
          { class: "box", "data-state": stage.state, transform: `translate(${at[stage.name].x},${at[stage.name].y})` },
          h("rect", { width: WIDE, height: HIGH, rx: 8 }),
          h("text", { x: 12, y: 24, class: "name" }, short(stage.name, 16)),
          h(
            "text",
            { x: 12, y: 44 },
            short(
              stage.signals.length
                ? `waits for ${stage.signals[0]}`
                : `${stage.state} · ${stage.done}/${Math.max(stage.listed, stage.open + stage.done + stage.failures)}`,
              22,
            ),
          ),
        ),
      ),
    ),
  );
}
