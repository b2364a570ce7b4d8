// Running and ended pipelines.

import { get } from "./api.js";
import { addApprovals, runState } from "./approvals.js";
import { formValues, h } from "./dom.js";
import { formatShortDuration, pipelineTitle } from "./format.js";
import { badge, emptyText, link, pageHeader, relativeTime, section, stageState, table } from "./components.js";
import { displayJson } from "./json.js";

const PARAMS_CHARS_MAX = 100;

export const topic = "pipelines";
export const title = () => "Pipelines";

export async function load({ query }) {
  const after = query.get("running");
  const text = query.get("text") ?? "";
  const [running, ended] = await Promise.all([
    get(`/api/v1/pipelines?after=${encodeURIComponent(after ?? "")}`),
    get(`/api/v1/pipelines?ended=true&order=newest&${new URLSearchParams({ after: query.get("ended") ?? "", text })}`),
  ]);
  await addApprovals(running.pipelines);
  return { running, ended, text };
}

/** @param {Loaded<typeof load>} data */
export function view({ running, ended, text }, _route, { go }) {
  const filter = (event) => {
    event.preventDefault();
    go(`/pipelines?${new URLSearchParams(formValues(event.currentTarget))}`);
  };
  const field = h("input", {
    name: "text",
    type: "search",
    value: text,
    placeholder: "for example: nightly failed",
    "data-own": true,
  });
  return [
    pageHeader("Pipelines"),
    section(
      "Running",
      running.pipelines.length
        ? list("Oldest first", running.pipelines)
        : emptyText(
            "No pipeline is running. Start one from ",
            link("/schedules", "its schedule"),
            ", or see ",
            h("code", null, "coord pipeline --help"),
            ".",
          ),
    ),
    running.after ? link(`/pipelines?running=${running.after}`, "More running pipelines →") : null,
    section(
      "Finished",
      h(
        "form",
        { class: "filters", onsubmit: filter },
        h("label", null, "Name, day or state", field),
        h("button", null, "Filter"),
      ),
      ended.pipelines.length
        ? list("Newest first", ended.pipelines)
        : emptyText(
            ended.after
              ? "None found so far. Continue with the link below."
              : text
                ? ["None found. ", link("/pipelines", "Clear the filter"), "."]
                : "None found. A pipeline appears here when it has finished.",
          ),
    ),
    ended.after
      ? link(`/pipelines?${new URLSearchParams({ ended: ended.after, text })}`, "More finished pipelines →")
      : null,
  ];
}

/** The parameters of a run, which tell it from other runs of its pipeline. */
function paramsLine(params) {
  const text = Object.entries(params)
    .map(([name, value]) => `${name}=${typeof value === "string" ? value : displayJson(value)}`)
    .join(" ");
  const shortened = text.length > PARAMS_CHARS_MAX ? `${text.slice(0, PARAMS_CHARS_MAX)}…` : text;
  return text && h("small", null, h("bdi", null, shortened));
}

function list(caption, pipelines) {
  return table(
    caption,
    [
      [
        "pipeline",
        (each) => [
          link(`/pipelines/${each.id}`, pipelineTitle(each)),
          paramsLine(each.info?.params ?? {}),
          h("span", { class: "cause" }, each.cause),
        ],
      ],
      ["state", (each) => badge(runState(each))],
      [
        "stages",
        (each) =>
          h(
            "span",
            { class: "steps" },
            Object.entries(each.stages).map(([name, stage]) =>
              h("span", { "data-state": stageState(stage), title: `${name}: ${stageState(stage)}` }, name),
            ),
          ),
      ],
      ["started", (each) => relativeTime(each.started_unix_ms)],
      ["duration", (each) => formatShortDuration((each.ended_unix_ms || Date.now()) - each.started_unix_ms), "number"],
    ],
    pipelines,
    (each) => each.id,
  );
}
