// The queues of the recipes, or one of them with its gates, consumers and dead items.

import {
  badge,
  elapsedTime,
  emptyText,
  facts,
  link,
  pageHeader,
  progressText,
  relativeTime,
  section,
  table,
} from "./components.js";
import { countColumn, getWith, pager, partialNote, valueText } from "./coordination.js";
import { h } from "./dom.js";
import { formatNumber, formatTime, plural, withQuery } from "./format.js";
import { planButton } from "./plan_dialog.js";
import { listLink } from "./shell.js";

const COUNTS = ["ready", "held", "done", "dead"];

export const hasSamples = true;
export const title = ({ query }) => query.get("prefix") || "Item queues";

export async function load({ query }) {
  const { prefix, after } = Object.fromEntries(query);
  if (prefix) return { details: await getWith("/api/v1/items/details", { prefix, after }) };
  return { list: await getWith("/api/v1/items", { after }) };
}

/** @param {Loaded<typeof load>} data */
export function view({ list, details }, route, { refresh }) {
  if (details) return queueView(details, route, refresh);
  const columns = [
    ["queue", ({ prefix }) => link(withQuery("/items", { prefix }), prefix), "long"],
    ["gate", (each) => each.closed_gates > 0 && badge("shut")],
    ...COUNTS.map((name) => countColumn(name, name === "dead")),
  ];
  return [
    pageHeader("Item queues"),
    partialNote(list),
    list.queues.length
      ? table("Queues of the recipes and of coord items", columns, list.queues, (each) => each.prefix)
      : emptyText("There are no item queues. See ", h("code", null, "coord items --help"), "."),
    pager(route, list.after),
  ];
}

/** @param {Schemas["ItemQueueDetails"]} details */
function queueView({ queue, gates, holders, dead, may_change: mayChange, after }, route, refresh) {
  const { prefix } = queue;
  const itemButtons = ({ id, name }) =>
    mayChange &&
    ["Retry", "Discard"].map((label) =>
      planButton(
        label,
        `/api/v1/items/${label.toLowerCase()}`,
        { prefix, id },
        { subject: `item ${name || id}`, onDone: refresh },
      ),
    );
  const deadColumns = [
    ["item", (each) => [each.name, h(each.name ? "small" : "code", null, each.id)], "long"],
    ["body", (each) => valueText(each.body), "long"],
    ["last error", (each) => h("span", { class: "cause", title: each.cause }, each.cause)],
    ["", itemButtons, "acts"],
  ];
  const holderColumns = [
    ["consumer", ([name]) => name, "long"],
    ["items", ([, count]) => formatNumber(count), "number"],
  ];
  return [
    listLink("items"),
    pageHeader(prefix),
    facts(...COUNTS.map((name) => [name, formatNumber(queue[name])])),
    gates.length > 0 &&
      section(
        "Gates",
        gates.map((gate) => gateCard(gate, prefix, itemButtons, refresh)),
      ),
    section(
      "Dead items",
      dead.length
        ? table(plural(queue.dead, "dead item"), deadColumns, dead, (each) => each.id)
        : emptyText("No item is dead."),
      pager(route, after),
    ),
    queue.held > 0 &&
      section(
        "Held items",
        table("Consumers that hold items", holderColumns, Object.entries(holders), ([name]) => name),
      ),
  ];
}

/** @param {Schemas["ItemGate"]} gate */
function gateCard(gate, prefix, itemButtons, refresh) {
  const signalButton = (key) =>
    planButton(
      "Send signal",
      "/api/v1/items/signal",
      { prefix, key },
      { subject: `queue ${prefix}`, style: "strong small", fields: messageField, onDone: refresh },
    );
  /** @param {Schemas["ItemCondition"]} part */
  const condition = (part) =>
    h(
      "li",
      { class: part.is_met && "holds" },
      h(
        "span",
        { class: "mark", role: "img", "aria-label": part.is_met ? "met" : "not met yet" },
        part.is_met ? "✓" : "○",
      ),
      conditionText(part),
      part.message && h("small", null, ` · ${part.message}`),
      part.may_signal && gate.is_closed && [" ", signalButton(part.subject)],
      part.parts.length > 0 && h("ul", null, part.parts.map(condition)),
    );
  const awaited = (item) =>
    h(
      "div",
      { class: "acts" },
      h(
        "p",
        { class: item.place === "dead" && "bad" },
        `The other items wait for ${item.name}, which is ${item.place}.`,
      ),
      item.place === "dead" && itemButtons(item),
    );
  return h(
    "div",
    { class: "gate item-gate", "data-key": gate.name },
    h(
      "h3",
      null,
      gate.name,
      " ",
      badge(gate.is_closed ? "shut" : "open"),
      " ",
      h("small", null, elapsedTime(gate.since_unix_ms)),
    ),
    gate.is_for_batches && h("p", { class: "quiet" }, "It opens for one batch at a time."),
    gate.condition
      ? gate.is_closed && h("ul", { class: "conditions" }, condition(gate.condition))
      : gate.is_closed && h("p", { class: "quiet" }, "Your roles may not read what this gate waits for."),
    gate.is_closed &&
      gate.condition?.is_met &&
      h("p", { class: "quiet" }, "Its condition is met. It opens as soon as a consumer asks for an item."),
    gate.awaited.map(awaited),
  );
}

const messageField = () =>
  h(
    "label",
    { class: "reason" },
    "Message (optional)",
    h("input", { name: "message", maxlength: 500, autocomplete: "off" }),
  );

/** @param {Schemas["ItemCondition"]} part */
function conditionText({ kind, subject, value, target, parts }) {
  const name = h("code", null, subject);
  switch (kind) {
    case "size":
      return ["Items under ", name, ": ", progressText({ done: value, total: target })];
    case "present":
      return ["The item ", name, " has arrived"];
    case "signal":
      return ["The signal ", name];
    case "opened":
      return ["The gate ", name, " is open"];
    case "time":
      return [`The time ${formatTime(target)}`, h("small", null, " · ", relativeTime(target))];
    default:
      return [kind === "all" ? "All of these" : "One of these", h("small", null, ` · ${value} of ${parts.length} met`)];
  }
}
