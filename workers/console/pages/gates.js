// All gates, with the value and target of each condition, and buttons for approvals.

import { get, getIfAllowed, isAllowed } from "./api.js";
import { h } from "./dom.js";
import { badge, elapsedTime, emptyText, link, pageHeader, relativeTime, section } from "./components.js";
import { formatDuration, formatNumber, formatTime, plural, withQuery } from "./format.js";
import { planButton } from "./plan_dialog.js";

const SLOTS_MAX = 50;

export const topic = "all"; // conditions can depend on queues and jobs
export const title = () => "Gates";

export async function load() {
  const [gates, { queues, after }] = await Promise.all([
    get("/api/v1/gates"),
    getIfAllowed("/api/v1/items?closed=true", { queues: [], after: "" }),
  ]);
  return { gates, closedItemQueues: queues, after };
}

/** @param {Loaded<typeof load>} data */
export function view({ gates, closedItemQueues, after }, _route, { refresh }) {
  return [
    pageHeader(
      "Gates",
      isAllowed("/api/v1/gates/set") ? h("a", { class: "button strong", href: "/gates/new" }, "New gate") : null,
    ),
    gates.length
      ? h(
          "div",
          { class: "gates" },
          gates.map((gate) =>
            h(
              "section",
              { class: "gate", "data-key": gate.name },
              h("h2", null, link(`/gates/${gate.name}`, gate.name), " ", state(gate)),
              body(gate, refresh),
            ),
          ),
        )
      : emptyText(
          "There are no gates for jobs. A gate keeps a queue closed until its conditions are met.",
          isAllowed("/api/v1/gates") && [" ", link("/gates/new", "Create one"), "."],
        ),
    closedItemQueues.length > 0 &&
      section(
        "Item queues with a closed gate",
        h(
          "ul",
          { class: "card found" },
          closedItemQueues.map(({ prefix }) => h("li", null, link(withQuery("/items", { prefix }), prefix))),
        ),
      ),
    after && h("p", null, link(withQuery("/items", { after }), "Further item queues"), " may have closed gates."),
    h("p", { class: "quiet" }, "A gate of the recipes is listed here only while it blocks an item queue."),
  ];
}

const oneBatchField = () =>
  h(
    "label",
    { class: "choice" },
    h("input", { type: "checkbox", name: "one_batch", checked: true }),
    "Release only this batch",
  );

/** Whether a gate is open. */
export const state = (gate) => badge(gate.state.is_open ? "open" : "shut");

/** The state and conditions of a gate, with the possible actions. */
export function body(gate, refresh) {
  const at = `/api/v1/gates/${gate.name}`;
  const reloads = { onDone: refresh };
  return [
    gate.note ? h("p", null, gate.note) : null,
    h(
      "p",
      { class: "quiet" },
      `${gate.state.is_open ? "Open" : "Closed"} `,
      elapsedTime(gate.state.since_unix_ms),
      gate.state.by.length ? `: ${gate.state.by.join("; ")}` : "",
      ". ",
      gate.queue
        ? [
            gate.state.is_open ? "It does not block " : "It blocks ",
            link(`/jobs?queue=${gate.queue}`, `queue ${gate.queue}`),
            gate.ready ? `, ${plural(gate.ready - gate.parked, "job")} ready` : "",
            gate.parked ? `, ${gate.parked} parked` : "",
          ]
        : null,
    ),
    gate.shut_by_others?.map((other) => h("p", { class: "bad" }, `The queue is also blocked by ${other}`)),
    gate.verdict ? conditions(gate.verdict) : null,
    h(
      "div",
      { class: "acts" },
      gate.signals?.map((signal) =>
        planButton(`Approve ${signal}`, `${at}/signal`, { signal }, { style: "strong", ...reloads }),
      ),
      gate.state.is_open
        ? planButton("Close gate", `${at}/shut`, {}, { isForm: true, ...reloads })
        : planButton(
            "Open gate",
            `${at}/open`,
            {},
            { fields: gate.rearm === "empty" ? oneBatchField : null, ...reloads },
          ),
    ),
  ];
}

/** A condition as a tree: for each part, whether it holds, its value and target, since when and by whom. */
export function conditions(verdict) {
  return h("ul", { class: "conditions" }, condition(verdict));
}

/** The words of a condition, which are stored with UTC and plain seconds. */
const readable = (words) =>
  words
    .replace(/\d{4}-\d\d-\d\d [\d:]{8}Z/g, (utc) => formatTime(Date.parse(utc.replace(" ", "T"))) || utc)
    .replace(/(?<= )\d{2,}(\.\d+)? s\b/g, (seconds) => formatDuration(Number.parseFloat(seconds) * 1000, 4))
    .replace(" 1 jobs ", " 1 job ");

function condition(verdict) {
  const { condition: words, holds, value, target, since_unix_ms: at, by, parts } = verdict;
  if (parts.length === 1) return condition(parts[0]); // a group of one condition
  return h(
    "li",
    { class: holds ? "holds" : "" },
    h("span", { class: "mark", role: "img", "aria-label": holds ? "met" : "not met yet" }, holds ? "✓" : "○"),
    readable(words),
    !(holds || parts.length || by || target > 1) && h("small", null, " · not yet"),
    parts.length ? h("small", null, ` · ${value} of ${parts.length} met`) : null,
    at ? h("small", null, " · ", relativeTime(at)) : null,
    // For a condition that holds, `by` can contain a person's own words.
    by ? h("small", null, ` · ${holds ? by : readable(by)}`) : null,
    parts.length ? h("ul", null, parts.map(condition)) : target > 1 && batch(value, target),
  );
}

/** A batch as it fills; a small one has a slot for each job. */
function batch(value, target) {
  const slots = Math.min(target, SLOTS_MAX);
  return h(
    "div",
    { class: "batch", "data-state": value < target ? "running" : "done" },
    h(
      "div",
      null,
      Array.from({ length: slots }, (_, at) => h("span", { class: (at + 1) * target <= value * slots && "filled" })),
    ),
    h(
      "p",
      null,
      h("strong", null, `${formatNumber(value)} of ${formatNumber(target)}`),
      h("small", null, " · ", value < target ? `${formatNumber(target - value)} more needed` : "full"),
    ),
  );
}
