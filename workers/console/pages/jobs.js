// Searches jobs by the query in the URL, and changes one, several or all of them.

import { get, isAllowed } from "./api.js";
import { ACTIONS, COUNTED, ENDED, searchReport, verbOf } from "./bulk_jobs.js";
import { h } from "./dom.js";
import {
  dangerClass,
  isSecondClick,
  keepFocus,
  emptyText,
  link,
  notify,
  pageHeader,
  relativeTime,
  stateLabel,
  table,
  tabs,
} from "./components.js";
import { formatNumber, formatShortDuration, plural } from "./format.js";
import { describeJob, jobBadge } from "./job_rows.js";
import { apiQuery, filterRows, matchOf } from "./job_search.js";
import { confirmPlan, planButton } from "./plan_dialog.js";
import { savedFilters } from "./saved_filters.js";

const FIELDS = [
  ["name", "Function"],
  ["tag", "Tag"],
  ["worker", "Worker"],
];
const PERIODS = [
  ["", "any time"],
  ["3600000", "the last hour"],
  ["86400000", "the last day"],
  ["604800000", "the last week"],
];
const PAGE_JOBS = 50;
const TAB_PARAMETERS = ["state", "retrying", "after"];
const WAKE = "/api/v1/bulk/jobs/wake";

const selected = new Set();
const earlier = new Map(); // for the `after` parameter of a page, that of the page before it
let isTyping = false; // a filter has been typed, and is applied before any button acts

export const topic = "jobs";
export const title = () => "Jobs";
export const enter = () => {
  selected.clear();
  earlier.clear();
  isTyping = false;
};

/** Search until a page is full or no job is left. A search that needs several requests is not repeated by itself. */
export async function load({ query }, show) {
  const wanted = apiQuery(query);
  wanted.set("order", "newest");
  let [found, { queues, count, retrying }] = await Promise.all([get(`/api/v1/jobs?${wanted}`), get("/api/v1/queues")]);
  const all = found.left + found.searched;
  let isSettled = false;
  while (found.after && found.jobs.length < PAGE_JOBS) {
    if (!show({ ...found, queues, retrying, searching: { all, left: found.left }, isSettled: true })) break;
    wanted.set("after", found.after);
    wanted.set("limit", String(PAGE_JOBS - found.jobs.length));
    const more = await get(`/api/v1/jobs?${wanted}`);
    found = { ...more, jobs: [...found.jobs, ...more.jobs] };
    isSettled = true;
  }
  if (!document.activeElement.matches("main input")) isTyping = false;
  return { ...found, queues, retrying, isSettled, hasAllQueues: queues.length === count };
}

/** @param {Loaded<typeof load> & {searching?: {all: number, left: number}}} data */
export function view(data, { query }, tools) {
  const shown = new Set(data.jobs.map((job) => job.id));
  for (const id of selected) if (!shown.has(id)) selected.delete(id);
  const states = query.has("retrying") ? ["later"] : query.getAll("state").filter(Boolean);
  const back = earlier.get(query.get("after"));
  return h(
    "div",
    { class: "job-list" },
    pageHeader("Jobs", savedFilters(query, tools.draw)),
    stateTabs(data, query),
    filters(data, query, tools),
    query.get("error")
      ? h(
          "p",
          null,
          `Showing only jobs with ${query.get("message") ? `the error “${query.get("message")}”` : "the selected kind of error"}. `,
          link("/errors", "Back to the errors"),
        )
      : null,
    actionBar(data, query, states, tools),
    data.reading ? h("p", { class: "quiet reading" }, data.reading) : null,
    data.searching ? progress(data.searching) : null,
    data.jobs.length ? list(data.jobs, tools) : data.searching ? null : nothingFound(query),
    h(
      "div",
      { class: "acts" },
      query.get("after") &&
        h(
          "button",
          { type: "button", onclick: () => turn(query, tools, back) },
          back === undefined ? "← Newest" : "← Back",
        ),
      data.after && !data.searching
        ? h(
            "button",
            {
              type: "button",
              onclick: () => {
                earlier.set(data.after, query.get("after") ?? "");
                turn(query, tools, data.after);
              },
            },
            "More →",
          )
        : null,
      data.isSettled && !data.searching
        ? h("button", { type: "button", onclick: () => tools.refresh() }, "Search again")
        : null,
    ),
  );
}

/** What was searched for, and what to try next. */
function nothingFound(query) {
  const wanted = apiQuery(query);
  const rows = filterRows(wanted);
  if (!rows.length)
    return emptyText(
      "There are no jobs yet. Start one from ",
      link("/functions", "a function's page"),
      ", or with ",
      h("code", null, "coord job submit"),
      ".",
    );
  return emptyText(
    `No matching jobs (${rows.map((row) => row.join(" ")).join("; ")}). `,
    wanted.get("search")?.includes("=") && "End a value with * to match its beginning. ",
    link("/jobs", "Show all jobs"),
  );
}

/** A tab for each state, with its number of jobs if the queues know it. */
function stateTabs({ queues, retrying, hasAllQueues }, query) {
  const chosen = queues.filter(({ name }) => !query.get("queue") || query.getAll("queue").includes(name));
  const isCounted = hasAllQueues && [...query.keys()].every((name) => ["queue", ...TAB_PARAMETERS].includes(name));
  const others = [...query].filter(([name]) => !TAB_PARAMETERS.includes(name));
  const current = query.has("retrying") ? "true" : query.getAll("state").join();
  const tab = (title, filters, countIn) => ({
    title,
    path: `/jobs?${new URLSearchParams([...others, ...filters])}`,
    isCurrent: filters.map(([, value]) => value).join() === current,
    count: isCounted && countIn ? sum(chosen.map(countIn)) : null,
  });
  const stateTab = (state) =>
    tab(stateLabel(state), [["state", state]], COUNTED.includes(state) && (({ counts }) => counts[state]));
  const endedFilters = ENDED.map((state) => ["state", state]);
  return tabs("States", [
    tab("all", [], ({ counts }) => sum(Object.values(counts))),
    ...COUNTED.filter((state) => state !== "dead").map(stateTab),
    tab("retrying", [["retrying", "true"]], retrying && (({ name }) => retrying[name])),
    stateTab("dead"),
    tab("ended", endedFilters, ({ counts }) => counts.done),
    ...ENDED.map(stateTab),
  ]);
}

const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

const progress = ({ all, left }) =>
  h(
    "p",
    { class: "quiet searching" },
    "Searching… ",
    all
      ? [
          h("progress", { value: all - left, max: all, "aria-label": "Searched" }),
          ` ${formatNumber(all - left)} of ${plural(all, "job")} searched, newest first`,
        ]
      : null,
  );

function turn(query, tools, after) {
  const next = new URLSearchParams(query);
  if (after) next.set("after", after);
  else next.delete("after");
  tools.go(`/jobs?${next}`);
}

function filters(data, query, { go, draw }) {
  const oninput = ({ target }) => {
    if (isTyping || !target.value) return;
    isTyping = true;
    draw();
  };
  const change = (event) => {
    const fields = new FormData(event.currentTarget.form ?? event.currentTarget);
    const wanted = new URLSearchParams(
      [...fields].filter(([, value]) => value).map(([name, value]) => [name, String(value)]),
    ).toString();
    go(`/jobs?${wanted}`, { replace: wanted === location.search.slice(1) });
  };
  const submit = (event) => {
    event.preventDefault();
    change(event);
  };
  const choice = (name, label, options) =>
    h(
      "label",
      null,
      name === "queue" ? h("span", { class: "hidden" }, label) : label,
      h(
        "select",
        { name, onchange: change },
        options.map(([value, text]) => h("option", { value, selected: (query.get(name) ?? "") === value }, text)),
      ),
    );
  const queues = [...new Set([...data.queues.map((queue) => queue.name), ...query.getAll("queue")])].sort();
  const more = FIELDS.some(([name]) => query.get(name)) || query.get("last");
  return h(
    "form",
    { class: "filters", role: "search", onsubmit: submit, oninput },
    h(
      "label",
      { class: "wide" },
      h("span", { class: "hidden" }, "Search"),
      h("input", {
        type: "search",
        name: "text",
        value: query.get("text") ?? "",
        placeholder: "customer=42, or any text in a function, argument, tag or error",
        onchange: change,
      }),
    ),
    ["error", "message", "state", "retrying"].map((name) =>
      query.getAll(name).map((value) => h("input", { type: "hidden", name, value })),
    ),
    choice("queue", "Queue", [["", "All queues"], ...queues.map((name) => [name, name])]),
    h(
      "details",
      { open: Boolean(more) },
      h("summary", null, "More filters"),
      FIELDS.map(([name, label]) =>
        h("label", null, label, h("input", { name, value: query.get(name) ?? "", onchange: change })),
      ),
      choice("last", "Enqueued", PERIODS),
    ),
  );
}

function actionBar(data, query, states, tools) {
  const possible = /** @type {(keyof typeof ACTIONS)[]} */ (Object.keys(ACTIONS))
    .filter((act) => isAllowed(`/api/v1/bulk/jobs/${act}`, query.get("queue")))
    .filter((act) => !states.length || states.some((state) => ACTIONS[act].includes(state)));
  const all = data.jobs.length > 0 && data.jobs.every((job) => selected.has(job.id));
  const selectAll = () => {
    for (const job of data.jobs)
      if (all) selected.delete(job.id);
      else selected.add(job.id);
    tools.draw();
  };
  const ids = data.jobs.filter((job) => selected.has(job.id)).map((job) => job.id);
  const clearSelection = () => {
    selected.clear();
    return tools.refresh();
  };
  const ofSelected = (act) =>
    planButton(`${verbOf(act)} ${ids.length}`, `/api/v1/bulk/jobs/${act}`, { ids }, { onDone: clearSelection });
  const wanted = apiQuery(query);
  const isFiltered = filterRows(wanted).length > 0;
  const ofMatching = (act) => {
    const onclick = async (event) => {
      if (isSecondClick(event)) return;
      if (act === "delete" && !isFiltered) {
        notify("Choose a filter first. The console does not delete all jobs at once.", "bad");
        return;
      }
      const pressed = event.currentTarget;
      const verb = verbOf(act);
      pressed.busy = pressed.disabled = true;
      await confirmPlan(verb, `/api/v1/bulk/jobs/${act}`, { match: matchOf(wanted) }, { done: searchReport(verb) });
      pressed.busy = pressed.disabled = false;
      keepFocus(pressed);
      tools.refresh();
    };
    const label = `${verbOf(act)} all that match…`;
    return h("button", { type: "button", class: dangerClass(label), onclick, "data-key": act }, label);
  };
  // Only retrying jobs are run early. Other delayed jobs wait for a time that somebody has chosen.
  const runNow = (label, body, options) => planButton(label, WAKE, body, { queue: query.get("queue"), ...options });
  const retrying = data.jobs.filter((job) => job.is_retrying);
  const selectedRetrying = retrying.map((job) => job.id).filter((id) => selected.has(id));
  const runSelected =
    selectedRetrying.length > 0 &&
    runNow(`Run ${selectedRetrying.length} now`, { ids: selectedRetrying }, { onDone: clearSelection });
  const runMatching =
    retrying.length > 0 &&
    runNow(
      "Run all retrying now…",
      { match: { ...matchOf(wanted), retrying: true } },
      { done: searchReport("Run now"), onDone: tools.refresh },
    );
  if (!data.jobs.length) {
    // A tag also leads to outbox rows, and to the descendants of jobs that are no longer listed.
    const mayBeTag = wanted.has("tag") || wanted.has("search");
    return mayBeTag && possible.includes("cancel")
      ? h("div", { class: "acts bar", "data-key": "bar" }, ofMatching("cancel"))
      : null;
  }
  return h(
    "div",
    { class: "acts bar", "data-key": "bar" },
    h(
      "label",
      null,
      h("input", { type: "checkbox", checked: all, onchange: selectAll }),
      selected.size ? `${selected.size} selected` : "Select all shown",
    ),
    selected.size
      ? [runSelected, possible.map(ofSelected)]
      : [possible.filter((act) => act !== "delete" || isFiltered || isTyping).map(ofMatching), runMatching],
  );
}

/** @param {Loaded<typeof load>["jobs"]} jobs */
function list(jobs, { draw, refresh }) {
  const checkbox = (job) =>
    h("input", {
      type: "checkbox",
      checked: selected.has(job.id),
      "aria-label": `Select ${job.name}`,
      onchange: (event) => {
        if (event.currentTarget.checked) selected.add(job.id);
        else selected.delete(job.id);
        draw();
      },
    });
  const answerLink = (job) =>
    isAllowed("/api/v1/jobs/signal") && h("a", { class: "button", href: `/jobs/${job.id}` }, "Answer…");
  const act = (job) => {
    const action = ["retry", "cancel"].find((name) => ACTIONS[name].includes(job.state));
    const options = { onDone: refresh, queue: job.queue };
    return [
      job.is_retrying && planButton("Run now", WAKE, { ids: [job.id] }, options),
      action && planButton(verbOf(action), `/api/v1/bulk/jobs/${action}`, { ids: [job.id] }, options),
    ];
  };
  return table(
    `${plural(jobs.length, "job")} shown`,
    [
      [h("span", { class: "hidden" }, "selected"), checkbox, "mark"],
      ["job", (job) => describeJob(job), "job"],
      ["state", jobBadge, "state"],
      ["queue", (job) => job.queue, "queue"],
      [
        "attempt",
        (job) => (job.attempt && job.attempts_max ? `${job.attempt} of ${job.attempts_max}` : job.attempt || ""),
        "number",
      ],
      ["duration", (job) => job.duration_ms !== null && formatShortDuration(job.duration_ms), "number"],
      ["enqueued", (job) => relativeTime(job.created_unix_ms), "when"],
      [
        h("span", { class: "hidden" }, "actions"),
        (job) => [job.signals.length > 0 && answerLink(job), act(job)],
        "acts",
      ],
    ],
    jobs,
    (job) => job.id,
  );
}
