// All job functions, with their figures of the last day.

import { get } from "./api.js";
import { emptyText, pageHeader } from "./components.js";
import { h } from "./dom.js";
import { functionTable } from "./statistics.js";

export const topic = "all";
export const title = () => "Functions";
export const load = () => get("/api/v1/functions");

/** @param {Loaded<typeof load>} functions */
export const view = (functions) => [
  pageHeader("Functions"),
  functions.length
    ? functionTable(functions)
    : emptyText(
        "No worker is running, and no job has run in the last day. Start a worker: ",
        h("code", null, "coord worker start -A shop:app"),
      ),
];
