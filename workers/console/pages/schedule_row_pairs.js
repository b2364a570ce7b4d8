// Shows which existing push each changed row without a name is, and lets the person choose another.

import { table } from "./components.js";
import { h } from "./dom.js";
import { formatNumber, plural } from "./format.js";

const OPEN = "?"; // no schedule has this name

/** `revise(changes)` loads the preview of a changed request. */
export function rowPairs({ plan, body, rowsShown }, revise) {
  /** @type {Schemas["RowPair"][]} */
  const pairs = plan.details.pairs;
  if (!pairs.length) return null;
  const open = pairs.filter(({ name }) => name === null);
  // The other answers are about the schedules that these rows had until now.
  const choose = (rows, name) =>
    revise({
      pairs: { ...body.pairs, ...Object.fromEntries(rows.map(({ row }) => [row, name])) },
      choices: {},
      resume: [],
      everybody: [],
    });
  const describe = ({ title, text, time, is_half_sent: isHalfSent }) =>
    `${time}: ${title}${text.startsWith(title.replace(/…$/, "")) ? "" : ` – ${text}`}${isHalfSent ? " (half-sent)" : ""}`;
  const select = (pair) => {
    const isTaken = (name) => Object.entries(body.pairs ?? {}).some(([row, it]) => it === name && +row !== pair.row);
    const option = (value, label, disabled = false) =>
      h("option", { value, "data-key": value, selected: value === (pair.name ?? OPEN), disabled }, label);
    return h(
      "select",
      { "aria-label": `Which push is row ${pair.row}?`, onchange: ({ target }) => choose([pair], target.value) },
      pair.name === null && option(OPEN, "Choose…", true),
      pair.candidates.map((push) => option(push.name, describe(push), isTaken(push.name))),
      option("", "A new push, sent in addition"),
    );
  };
  const columns = [
    ["row", ({ row }) => row],
    ["in the file", ({ label, text }) => [h("bdi", null, text), h("small", null, label)], "long"],
    ["is this push", select],
  ];
  const rows = open.length ? open : pairs.filter(({ name }) => name);
  const title = open.length
    ? `${plural(open.length, "row may be an existing push", "rows may be existing pushes")}: choose which`
    : `${plural(pairs.length, "changed row resembles an existing push", "changed rows resemble existing pushes")}`;
  return h(
    "details",
    { id: "pairs", open: true, "data-key": "pairs" },
    h("summary", null, title),
    rows.length > 1 &&
      h(
        "div",
        { class: "acts" },
        h("button", { type: "button", onclick: () => choose(rows, "") }, `All ${formatNumber(rows.length)} are new`),
      ),
    table(
      "An existing push keeps its history, and is not sent twice",
      columns,
      [...open, ...pairs.filter(({ name }) => name !== null)].slice(0, rowsShown),
      ({ row }) => row,
    ),
  );
}
