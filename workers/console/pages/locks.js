// Locks, semaphores and elections, with their holders and waiters, and elected builds.

import { get } from "./api.js";
import { buildBadge } from "./builds.js";
import { h } from "./dom.js";
import { badge, elapsedTime, emptyText, facts, pageHeader, pill, progressText, relativeTime } from "./components.js";
import { folderLink, leaseLink, pager, partialNote, prefixForm } from "./coordination.js";
import { formatNumber, formatShortDuration, withQuery } from "./format.js";
import { icon } from "./icons.js";

const PAGE_LOCKS = 25;
const KINDS = { exclusive: "lock or election", "read-write": "read-write lock", semaphore: "semaphore" };
const TASKS_SHOWN = 5;

export const hasSamples = true;
export const title = () => "Locks and elections";

/** Search until a page is full or no key is left. A search that needs several requests is not repeated by itself. */
export async function load({ query }, show) {
  const read = (after) => get(withQuery("/api/v1/locks", { prefix: query.get("prefix"), after }));
  let found = await read(query.get("after"));
  while (found.after && count(found) < PAGE_LOCKS && show({ ...found, isSearching: true, isSettled: true })) {
    const more = await read(found.after);
    const unique = new Map([...found.locks, ...more.locks].map((lock) => [identity(lock), lock]));
    const builds = new Map([...found.builds, ...more.builds].map((build) => [build.prefix, build]));
    found = { ...more, locks: [...unique.values()], builds: [...builds.values()], isSettled: true };
  }
  return found;
}

const count = ({ locks, builds }) => locks.length + builds.length;
const identity = (lock) => `${lock.kind} ${lock.prefix}`;

/** @param {Loaded<typeof load>} data */
export const view = (data, route, { go, refresh }) => [
  pageHeader(title(), prefixForm(route, go, "Names that start with…")),
  partialNote(data),
  count(data) > 0 && h("div", { class: "cards" }, data.builds.map(buildCard), data.locks.map(card)),
  data.isSearching
    ? emptyText("Searching…")
    : [
        !count(data) &&
          emptyText(
            "Nobody holds a lock or leads an election. To try a lock, see ",
            h("code", null, "coord lock --help"),
            ".",
          ),
        data.isSettled &&
          h(
            "p",
            { class: "acts quiet" },
            "There are too many keys to update this page automatically. Enter a prefix to narrow the search.",
            h("button", { type: "button", onclick: () => refresh() }, "Search again"),
          ),
        pager(route, data.after),
      ],
];

function buildCard(build) {
  const task = ([name, report]) => h("p", { "data-key": name }, h("small", null, name), progressText(report));
  return h(
    "section",
    { class: "card build", "data-key": `build ${build.prefix}` },
    h(
      "h2",
      null,
      icon("locks"),
      folderLink(build.prefix, build.prefix.replace(/(.)\/$/, "$1") || "(no prefix)"),
      h("small", null, "build"),
    ),
    facts(
      ["state", buildBadge(build)],
      ["version", build.version ? formatNumber(build.version) : "none"],
      ["published", relativeTime(build.published_unix_ms)],
      ["last computation", build.took_ms > 0 && formatShortDuration(build.took_ms)],
      [
        build.is_running ? "running attempt" : "last attempt",
        build.attempt > 0 && `${formatNumber(build.attempt)}, by ${build.builder}`,
      ],
      build.is_running
        ? ["computing", elapsedTime(build.started_unix_ms)]
        : ["begun", relativeTime(build.started_unix_ms)],
    ),
    Object.entries(build.progress).slice(0, TASKS_SHOWN).map(task),
    build.error && h("div", { class: "failed" }, h("pre", { tabindex: 0 }, `The build failed with ${build.error}`)),
    build.state === "given_up" &&
      h(
        "p",
        { class: "quiet" },
        `${build.crashes} builders were lost. The build is waiting for the next rebuild request.`,
      ),
  );
}

function card(lock) {
  const contender = (state) => (each) =>
    h(
      "li",
      { "data-key": each.key, class: state },
      badge(state),
      h(
        "div",
        null,
        lock.kind !== "semaphore" && each.value, // that of a permit names nobody
        lock.kind === "read-write" && pill(each.key.split("/").at(-2)),
        h("small", null, "lease ", leaseLink(each.lease), ` · token ${each.create_revision}`),
      ),
    );
  return h(
    "section",
    { class: "card lock", "data-key": identity(lock) },
    h(
      "h2",
      null,
      icon("locks"),
      folderLink(lock.prefix, lock.prefix.replace(/(.)\/$/, "$1")),
      h("small", null, KINDS[lock.kind]),
    ),
    lock.held === null
      ? h(
          "p",
          { class: "quiet" },
          "The holder is unknown: there are too many keys under this name, or you lack permission to read some of them.",
        )
      : [
          h("ol", null, lock.holders.map(contender("holder")), lock.waiters.map(contender("waiting"))),
          lock.count > lock.holders.length + lock.waiters.length &&
            h(
              "small",
              null,
              `In total, ${formatNumber(lock.held)} holding and ${formatNumber(lock.count - lock.held)} waiting`,
            ),
        ],
  );
}
