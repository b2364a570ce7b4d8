// Locks, semaphores and elections, with their holders and waiters.

import { get } from "./api.js";
import { h } from "./dom.js";
import { badge, emptyText, pageHeader, pill } from "./components.js";
import { folderLink, leaseLink, pager, partialNote, prefixForm, withQuery } from "./coordination.js";
import { formatNumber } from "./format.js";
import { icon } from "./icons.js";

const PAGE_LOCKS = 25;
const KINDS = { exclusive: "lock or election", "read-write": "read-write lock", semaphore: "semaphore" };

export const hasSamples = true;
export const title = () => "Locks and elections";

/** Search until a page is full or no key is left. A search that needs several requests is not repeated by itself. */
export async function load({ query }, show) {
  const read = (after) => get(withQuery("/api/v1/locks", { prefix: query.get("prefix"), after }));
  let found = await read(query.get("after"));
  while (found.after && found.locks.length < PAGE_LOCKS && show({ ...found, isSearching: true, isSettled: true })) {
    const more = await read(found.after);
    const unique = new Map([...found.locks, ...more.locks].map((lock) => [identity(lock), lock]));
    found = { ...more, locks: [...unique.values()], isSettled: true };
  }
  return found;
}

const identity = (lock) => `${lock.kind} ${lock.prefix}`;

export const view = (data, route, { go, refresh }) => [
  pageHeader(title(), prefixForm(route, go, "Names that begin with…")),
  partialNote(data),
  data.locks.length > 0 && h("div", { class: "cards" }, data.locks.map(card)),
  data.isSearching
    ? emptyText("Searching…")
    : [
        !data.locks.length && emptyText("Nobody holds a lock or leads an election."),
        data.isSettled &&
          h(
            "p",
            { class: "acts quiet" },
            "There are too many keys to keep this page current. Enter a prefix to follow fewer.",
            h("button", { type: "button", onclick: () => refresh() }, "Search again"),
          ),
        pager(route, data.after),
      ],
];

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
          "The holder is unknown: there are too many keys under this name, or you may not read them all.",
        )
      : [
          h("ol", null, lock.holders.map(contender("holder")), lock.waiters.map(contender("waiting"))),
          lock.count > lock.holders.length + lock.waiters.length &&
            h(
              "small",
              null,
              `In all, ${formatNumber(lock.held)} holding and ${formatNumber(lock.count - lock.held)} waiting`,
            ),
        ],
  );
}
