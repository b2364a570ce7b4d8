// Finds a text among pages, schedules, jobs, pipelines, queues, gates, functions, settings and workers.

import { getIfAllowed } from "./api.js";
import { addApprovals, runState } from "./approvals.js";
import { badge, emptyText, link, pageHeader, section } from "./components.js";
import { h } from "./dom.js";
import { chosenName, pipelineTitle, scheduleLabel, settingPath } from "./format.js";
import { apiQuery } from "./job_search.js";
import { PAGES } from "./shell.js";

const SHOWN = 8; // of each kind

export const title = () => "Search";

/** Each kind has a title, the page with all its matches, and a function that finds [path, name, remark, state]. */
function kindsFor(text) {
  const words = text.toLowerCase().split(/\s+/);
  const has = (...texts) => words.every((word) => texts.join(" ").toLowerCase().includes(word));
  /** @type {<Path extends string>(path: Path, query?: any) => Promise<Answer<`/api/v1/${Path}`>>} */
  const read = (path, query = {}) => getIfAllowed(/** @type {any} */ (`/api/v1/${path}?${new URLSearchParams(query)}`));
  const named = async (path, page) =>
    (await getIfAllowed(path))
      ?.filter(({ name, note }) => has(name, note))
      .map(({ name, note }) => [page(name), name, note]);
  const pipelines = async (more) => {
    const runs = (await read("pipelines", { text, ...more }))?.pipelines ?? [];
    await addApprovals(runs);
    return runs.map((run) => [`/pipelines/${run.id}`, pipelineTitle(run), "", runState(run)]);
  };
  return [
    {
      title: "Pages",
      find: async () => Object.entries(PAGES).flatMap(([path, name]) => (has(name) ? [[`/${path}`, name]] : [])),
    },
    {
      title: "Schedules",
      all: `/schedules?${new URLSearchParams({ search: text })}`,
      find: async () =>
        (await read("schedules", { search: text, limit: SHOWN }))?.schedules.map((it) => [
          `/schedules/${it.name}`,
          scheduleLabel(it),
          chosenName(it),
        ]),
    },
    {
      title: "Jobs",
      all: `/jobs?${new URLSearchParams({ text })}`,
      find: async () => {
        const found = await read(
          "jobs",
          apiQuery(new URLSearchParams({ text, order: "newest", limit: String(SHOWN) })),
        );
        const rows = found?.jobs.map((it) => [
          `/jobs/${it.id}`,
          it.name,
          it.args,
          it.is_suspended ? "suspended" : it.state,
        ]);
        return rows && Object.assign(rows, { isPartial: Boolean(found.after) });
      },
    },
    {
      title: "Pipelines",
      all: `/pipelines?${new URLSearchParams({ text })}`,
      find: async () => (await Promise.all([{}, { ended: true, order: "newest" }].map(pipelines))).flat(),
    },
    {
      title: "Queues",
      all: `/queues?${new URLSearchParams({ search: text })}`,
      find: async () => (await read("queues", { search: text }))?.queues.map(({ name }) => [`/queues/${name}`, name]),
    },
    { title: "Gates", all: "/gates", find: () => named("/api/v1/gates", (name) => `/gates/${name}`) },
    {
      title: "Functions",
      all: "/functions",
      find: () => named("/api/v1/functions", (name) => `/functions/${encodeURIComponent(name)}`),
    },
    {
      title: "Settings",
      all: `/settings?${new URLSearchParams({ search: text })}`,
      find: async () => (await read("settings", { search: text }))?.map((key) => [settingPath(key), key]),
    },
    { title: "Workers", all: "/workers", find: () => named("/api/v1/workers", () => "/workers") },
  ];
}

export async function load({ query }) {
  const text = (query.get("text") ?? "").trim();
  const search = async (kind) => ({ ...kind, rows: (await kind.find()) ?? [] }); // none that the role may not read
  return { text, kinds: text ? await Promise.all(kindsFor(text).map(search)) : [], isSettled: true };
}

/** @param {Loaded<typeof load>} data */
export function view({ text, kinds }) {
  const found = kinds.filter(({ rows }) => rows.length || rows.isPartial);
  const item = ([path, name, remark, state]) =>
    h("li", null, link(path, name), " ", state && badge(state), " ", h("small", null, remark));
  return [
    pageHeader(text ? `Search for “${text}”` : "Search"),
    found.map(({ title, all, rows }) =>
      section(
        title,
        h(
          "ul",
          { class: "card found" },
          rows.slice(0, SHOWN).map(item),
          all &&
            (rows.length >= SHOWN || rows.isPartial) &&
            h("li", null, link(all, `Search all ${title.toLowerCase()} →`)),
        ),
      ),
    ),
    !found.length &&
      emptyText(
        text
          ? "No results. Try fewer words, or NAME=VALUE for the argument of a job."
          : "Type in the search field. Press / to jump to it.",
      ),
  ];
}
