// The partitioners, or one of them with its members and the holder of each item.

import { badge, elapsedTime, emptyText, link, pageHeader, section, table } from "./components.js";
import { countColumn, getWith, leaseLink, pager, searchForm } from "./coordination.js";
import { h } from "./dom.js";
import { formatNumber, plural, withQuery } from "./format.js";
import { listLink } from "./shell.js";

const STATES = ["held", "unheld", "failing"];

export const hasSamples = true;
export const title = ({ query }) => query.get("prefix") || "Partitions";

export async function load({ query }) {
  const { prefix, state, search, after } = Object.fromEntries(query);
  if (!prefix) return { list: await getWith("/api/v1/partitions", { after }) };
  return { prefix, details: await getWith("/api/v1/partitions/details", { prefix, state, search, after }) };
}

/** @param {Loaded<typeof load>} data */
export function view({ list, prefix, details }, route, { go }) {
  if (details) return partitionerView(details, prefix, route, go);
  const columns = [
    ["partitioner", (each) => link(withQuery("/partitions", { prefix: each.prefix }), each.prefix), "long"],
    ...["members", "items", "held", "failing"].map((name) => countColumn(name, name === "failing")),
  ];
  return [
    pageHeader("Partitions"),
    list.partitioners.length
      ? table(
          "Partitioners that programs have used in the last week",
          columns,
          list.partitioners,
          (each) => each.prefix,
        )
      : emptyText("No program has used a partitioner in the last week."),
    pager(route, list.after),
  ];
}

/** @param {Schemas["PartitionItem"]} item */
const itemState = ({ state, error, attempts, since_unix_ms: since }) => [
  state === "held" ? h("span", { class: "badge", "data-state": "healthy" }, "held") : badge(state),
  " ",
  elapsedTime(since),
  error && h("small", null, attempts > 0 && `${plural(attempts, "attempt")}: `, error),
];

/** @param {Schemas["PartitionerDetails"]} details */
function partitionerView({ members, items, counts, after }, prefix, route, go) {
  const itemColumns = [
    ["item", (each) => h("code", null, each.name), "long"],
    ["holder", (each) => each.holder, "long"],
    ["state", itemState, "long"],
  ];
  const memberColumns = [
    ["member", (each) => each.name, "long"],
    ["lease", (each) => leaseLink(each.lease)],
    countColumn("held"),
  ];
  const caption = Object.entries(counts).map(([state, count]) => `${formatNumber(count)} ${state}`);
  return [
    listLink("partitions"),
    pageHeader(prefix),
    searchForm(route, go, "Item or holder", [
      "state",
      "State",
      STATES.map((state) => [state, `${state} (${formatNumber(counts[state] ?? 0)})`]),
    ]),
    h(
      "div",
      { class: "two" },
      section(
        "Items",
        items.length ? table(caption.join(", "), itemColumns, items) : emptyText("No matching items."),
        pager(route, after),
      ),
      section(
        "Members",
        members.length
          ? table(plural(members.length, "member"), memberColumns, members, (each) => each.lease)
          : emptyText("No member is running."),
      ),
    ),
  ];
}
