// The instances of registered services with their health, and buttons to drain them.

import { badge, elapsedTime, emptyText, link, pageHeader, pill, section, table, tabs } from "./components.js";
import { getWith, leaseLink, pager, partialNote, prefixForm, searchForm } from "./coordination.js";
import { h } from "./dom.js";
import { formatNumber, formatTime, withQuery } from "./format.js";
import { planButton } from "./plan_dialog.js";
import { reasonField } from "./questions.js";

const STATES = ["healthy", "unhealthy", "drained"];
const DURATIONS = {
  "15m": "15 minutes",
  "1h": "1 hour",
  "8h": "8 hours",
  "1d": "1 day",
  permanent: "Until it is ended",
};

export const hasSamples = true;
export const title = () => "Services";
export const load = ({ query }) => getWith("/api/v1/services", Object.fromEntries(query));

const drainFields = () => [
  h(
    "label",
    null,
    "Duration ",
    h(
      "select",
      { name: "duration" },
      Object.entries(DURATIONS).map(([value, label]) => h("option", { value, selected: value === "1h" }, label)),
    ),
  ),
  reasonField(false),
];

/** @param {Schemas["ServiceInstance"]} instance */
function health({ state, since_unix_ms: since, failure, drain, lease }) {
  const until = drain?.until_unix_ms ? `until ${formatTime(drain.until_unix_ms)}` : "permanently";
  const remarks = [
    drain && `By ${drain.by}, ${until}${drain.reason && `: ${drain.reason}`}`,
    failure && `Health check: ${failure}`,
    !lease && drain && "It is not running.",
  ];
  return [badge(state), " ", elapsedTime(since), remarks.filter(Boolean).map((text) => h("small", null, text))];
}

/** @param {Loaded<typeof load>} data */
export function view(data, route, { go, refresh }) {
  /** @param {Schemas["ServiceInstance"]} instance */
  const action = ({ service, address, drain, may_change: mayChange, is_drainable: isDrainable }) => {
    if (!mayChange) return null;
    const body = { prefix: data.prefix, service, address };
    const options = { subject: `instance ${address}`, onDone: refresh };
    if (drain) return planButton("End drain", "/api/v1/services/undrain", body, options);
    if (!isDrainable) return h("small", null, "cannot be drained");
    return planButton("Drain", "/api/v1/services/drain", body, { ...options, fields: drainFields });
  };
  const columns = [
    ["address", (each) => h("code", null, each.address), "long"],
    ["state", health, "long"],
    ["weight", (each) => each.weight],
    ["metadata", (each) => Object.entries(each.metadata).map((pair) => pill(pair.join("="))), "long"],
    ["lease", (each) => leaseLink(each.lease)],
    ["", action, "acts"],
  ];
  const summaries = new Map(data.services.map((each) => [each.name, each]));
  const service = ([name, instances]) => {
    const counts = summaries.get(name) ?? {};
    const caption = STATES.filter((state) => counts[state]).map((state) => `${formatNumber(counts[state])} ${state}`);
    return section(
      name,
      table(caption.join(", ") || "Instances", columns, instances, (each) => each.key),
    );
  };
  const isFiltered = ["search", "service", "state", "after"].some((name) => route.query.get(name));
  const missing = isFiltered ? [] : data.services.filter((each) => STATES.every((state) => !each[state]));
  const registries = [...new Set([data.prefix, ...data.registries])].sort();
  const registryTab = (prefix) => ({
    title: h("code", null, prefix),
    path: withQuery("/services", { prefix }),
    isCurrent: prefix === data.prefix,
  });
  const total = (state) => formatNumber(data.services.reduce((sum, each) => sum + each[state], 0));
  return [
    pageHeader("Services", prefixForm(route, go, "services/")),
    registries.length > 1 && tabs("Registries", registries.map(registryTab)),
    searchForm(
      route,
      go,
      "Address or metadata",
      ["service", "Service", data.services.map(({ name }) => [name, name])],
      ["state", "State", STATES.map((state) => [state, `${state} (${total(state)})`])],
    ),
    partialNote(data),
    missing.length > 0 &&
      h(
        "p",
        { class: "problem dot", "data-state": "warning" },
        `These services have no running instance: ${missing.map(({ name }) => name).join(", ")}.`,
      ),
    data.instances.length
      ? h("div", { class: "groups services" }, [...Map.groupBy(data.instances, (each) => each.service)].map(service))
      : isFiltered
        ? emptyText("No matching instances. ", link(withQuery("/services", { prefix: data.prefix }), "Show all"))
        : emptyText("No service is registered here. See ", h("code", null, "coord service --help"), "."),
    pager(route, data.after),
  ];
}
