// Queues and limits.

import { get, isAllowed } from "./api.js";
import { ENDED } from "./bulk_jobs.js";
import { formValues, h } from "./dom.js";
import { badge, emptyText, link, notify, pageHeader, section, table } from "./components.js";
import { formatNumber, limitText, plural } from "./format.js";
import { confirmPlan, planButton } from "./plan_dialog.js";

export const STATES = [
  ["ready", "ready"],
  ["held", "running"],
  ["later", "later"],
  ["parked", "parked"],
  ["dead", "dead"],
  ["done", "ended"],
];

const PAGE_LIMITS = 100;

export const topic = "all";
export const title = () => "Queues and limits";

export async function load({ query }) {
  const search = query.get("search") ?? "";
  // The additional limit shows whether there is a next page.
  const page = new URLSearchParams({ search, after: query.get("after") ?? "", limit: `${PAGE_LIMITS + 1}` });
  const paths = [`/api/v1/queues?${new URLSearchParams({ search })}`, `/api/v1/limits?${page}`, "/api/v1/celery"];
  const [queues, limits, celery] = await Promise.all(paths.map((path) => get(path)));
  return { ...queues, limits: limits.slice(0, PAGE_LIMITS), hasMoreLimits: limits.length > PAGE_LIMITS, celery };
}

function searchForm(search, go) {
  const submit = (event) => {
    event.preventDefault();
    go(`/queues?${new URLSearchParams(formValues(event.currentTarget))}`);
  };
  return h(
    "form",
    { class: "filters", role: "search", onsubmit: submit },
    h("label", { class: "wide" }, "Name contains", h("input", { type: "search", name: "search", value: search })),
    h("button", null, "Search"),
  );
}

/** @param {Loaded<typeof load>} data */
export function view({ queues, count, limits, hasMoreLimits, celery }, { query }, { go, refresh }) {
  const search = query.get("search") ?? "";
  const after = query.get("after");
  return [
    pageHeader("Queues and limits"),
    search || count > queues.length || hasMoreLimits || after ? searchForm(search, go) : null,
    queues.length
      ? table(
          count > queues.length
            ? `The ${queues.length} of ${formatNumber(count)} queues that most need attention`
            : plural(count, "queue"),
          [
            ["queue", (queue) => link(`/queues/${queue.name}`, queue.name)],
            ...STATES.map(([state, word]) => [word, (queue) => countLink(queue, state), "number"]),
            [
              "suspended",
              (queue) => (queue.suspended ? link(`/errors?queue=${queue.name}`, formatNumber(queue.suspended)) : "0"),
              "number",
            ],
            ["workers", (queue) => queue.served_by.length || badge("none"), "number"],
            [
              "",
              (queue) =>
                Object.entries(queue.shut).map(([why, text]) =>
                  h(
                    "p",
                    null,
                    badge(why.startsWith("gate-") ? "gate" : "paused"),
                    " ",
                    why.startsWith("gate-") ? link(`/gates/${why.slice(5)}`, why.slice(5)) : text,
                  ),
                ),
            ],
            ["", (queue) => pauseButton(queue, refresh), "acts"],
          ],
          queues,
        )
      : search
        ? emptyText("No queue name contains this text. ", link("/queues", "Show all queues"), ".")
        : emptyText(
            "No queue has jobs. A queue appears with its first job; enqueue one with ",
            h("code", null, "coord job submit"),
            ".",
          ),
    celery.length
      ? section(
          "Celery",
          table(
            "Queues of Celery applications",
            [
              ["queue", (queue) => [queue.name, queue.space ? h("small", null, queue.space) : null]],
              ["ready", (queue) => formatNumber(queue.ready), "number"],
              ["held by workers", (queue) => formatNumber(queue.held), "number"],
              ["later", (queue) => formatNumber(queue.later), "number"],
              ["idle workers", (queue) => formatNumber(queue.idle), "number"],
            ],
            celery,
            (queue) => `${queue.space}/${queue.name}`,
          ),
        )
      : null,
    section(
      "Limits",
      limits.length
        ? table(
            "How many jobs may run at the same time, and how many may start per period",
            [
              ["limit", (limit) => limit.name],
              ["rule", (limit) => limitText(limit.rule) + (limit.pattern ? `, from ${limit.pattern}` : "")],
              ["admitted", (limit) => formatNumber(limit.admitted), "number"],
              ["waiting", (limit) => formatNumber(limit.waiting), "number"],
              ["", (limit) => (limit.full ? badge("full") : "")],
              [
                "",
                (limit) =>
                  limit.rule && !limit.pattern
                    ? planButton(
                        "Remove",
                        `${limitPath(limit.name)}/remove`,
                        {},
                        { subject: `limit ${limit.name}`, onDone: refresh },
                      )
                    : null,
                "acts",
              ],
            ],
            limits,
          )
        : search || after
          ? emptyText("No limit matches. ", link("/queues", "Show all limits"), ".")
          : emptyText("There are no limits. To restrict how many jobs run at once or per second, set a limit."),
      hasMoreLimits
        ? h("p", null, link(`/queues?${new URLSearchParams({ search, after: limits.at(-1).name })}`, "Next limits"))
        : null,
      isAllowed("/api/v1/limits/set") ? form(queues, refresh) : null,
    ),
  ];
}

/** A queue's number of jobs in a state, as a link to exactly those jobs. */
export function countLink({ name, counts }, state) {
  const states = (state === "done" ? ENDED : [state]).map((each) => ["state", each]);
  const text = formatNumber(counts[state]);
  return counts[state] ? link(`/jobs?${new URLSearchParams([["queue", name], ...states])}`, text) : text;
}

export const resumeButton = (label, name, options = {}) =>
  planButton(label, `/api/v1/queues/${name}/resume`, {}, options);

export const pauseButton = (queue, refresh) =>
  "pause" in queue.shut
    ? resumeButton("Resume", queue.name, { style: "strong", onDone: refresh })
    : planButton("Pause", `/api/v1/queues/${queue.name}/pause`, {}, { isForm: true, onDone: refresh });

// The server would take a slash for the end of the name, even an encoded one.
const limitPath = (name) => `/api/v1/limits/${encodeURIComponent(name.replaceAll("/", "\\x2f"))}`;

function form(queues, refresh) {
  const save = async (event) => {
    event.preventDefault();
    const target = event.currentTarget;
    const fields = formValues(target);
    const rule = {
      concurrency: Number(fields.concurrency),
      rate: Number(fields.rate),
      period_ms: Math.round(Number(fields.per) * 1000),
      burst: Number(fields.burst),
      cost: fields.cost.trim(),
      fair: Boolean(fields.fair),
    };
    const done = (limit) => notify(`${limit.name}: ${limit.text}`);
    const options = { subject: `limit ${fields.limit}`, isForm: true, done };
    if (!(await confirmPlan("Save", `${limitPath(fields.limit)}/set`, rule, options))) return;
    target.reset();
    refresh();
  };
  const field = (label, name, value, more) =>
    h("label", null, label, h("input", { name, value, "data-own": true, ...more }));
  const integer = { type: "number", min: 0, step: 1 };
  return h(
    "details",
    null,
    h("summary", null, "Set a limit"),
    h(
      "form",
      { class: "form", onsubmit: save },
      field("Name (queue.NAME limits all jobs of a queue)", "limit", "", {
        required: true,
        list: "limits",
        autocomplete: "off",
      }),
      h(
        "datalist",
        { id: "limits" },
        queues.map((queue) => h("option", { value: `queue.${queue.name}` })),
      ),
      field("Jobs at the same time (0 for no limit)", "concurrency", 0, integer),
      field("Jobs started per period (0 for no limit)", "rate", 0, integer),
      field("Period in seconds", "per", 1, { type: "number", min: 0.001, step: "any" }),
      field(
        "Burst: jobs that may start together after an idle period (0 to derive it from the rate)",
        "burst",
        0,
        integer,
      ),
      field("Argument or header with each job's cost (the limits above then count cost instead of jobs)", "cost", "", {
        placeholder: "1 for each job",
        autocomplete: "off",
      }),
      h(
        "label",
        { class: "choice" },
        h("input", { type: "checkbox", name: "fair", "data-own": true }),
        "Fair turns: admit the jobs of a queue as workers have slots for them",
      ),
      h("div", { class: "acts" }, h("button", { class: "strong" }, "Save")),
    ),
  );
}
