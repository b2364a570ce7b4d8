// The keys under a prefix, or the versions of one key, beside their last changes.

import { get } from "./api.js";
import { h } from "./dom.js";
import { badge, emptyText, facts, link, pageHeader, section, table } from "./components.js";
import { folderLink, keyLink, leaseLink, pager, partialNote, prefixForm, valueText } from "./coordination.js";
import { formatBytes, plural, withQuery } from "./format.js";
import { icon } from "./icons.js";
import { settingHistory } from "./setting_history.js";

const CHANGES_SHOWN = 20;
const NO_FEED = { scope: "", revision: 0, changes: [], isCut: false };
let feed = NO_FEED;

export const hasSamples = true;
export const title = () => "Keys";
export const enter = () => {
  feed = NO_FEED;
};

export async function load({ query }) {
  const { key, prefix, after } = Object.fromEntries(query);
  const scope = withQuery("/keys", { key, prefix });
  const known = feed.scope === scope ? feed : NO_FEED;
  const [data, news, edits] = await Promise.all([
    get(withQuery(key ? "/api/v1/keys/history" : "/api/v1/keys", { key, prefix, after })),
    get(withQuery("/api/v1/keys/changes", { key, prefix, since: known.revision })),
    key ? get(withQuery("/api/v1/settings/history", { key })) : [],
  ]);
  const changes = [...news.changes, ...known.changes].slice(0, CHANGES_SHOWN);
  feed = { scope, revision: news.revision, changes, isCut: known.isCut || news.is_cut };
  return { ...data, feed, edits };
}

/** @param {Loaded<typeof load>} data */
export const view = (data, route, { go, refresh }) => [
  pageHeader("Keys", prefixForm(route, go, "Keys that start with…")),
  partialNote(data),
  data.edits.length > 0 && section(`Edits of ${data.key}`, settingHistory(data.key, data.edits, refresh)),
  h(
    "div",
    { class: "two" },
    section(breadcrumbs(data.key ?? data.prefix), data.versions ? history(data, route) : folder(data, route)),
    section("Live changes", changeList(data.feed)),
  ),
];

function breadcrumbs(name) {
  const parts = name.match(/[^/]*\/|[^/]+/g) ?? [];
  const crumb = (label, at) =>
    at === parts.length ? label : [folderLink(parts.slice(0, at).join(""), label), icon("right")];
  return h("span", { class: "crumbs" }, ["All keys", ...parts].map(crumb));
}

function folder({ prefix, entries, count, after }, route) {
  const short = (name) => name.slice(prefix.lastIndexOf("/") + 1) || name;
  const columns = [
    [
      "name",
      (each) =>
        each.key
          ? keyLink(each.key, icon("keys"), short(each.key))
          : folderLink(each.prefix, icon("folder"), short(each.prefix)),
      "entry",
    ],
    [
      "content",
      (each) => (each.key ? valueText(each) : h("span", { class: "quiet" }, plural(each.count, "key"))),
      "value",
    ],
    ["size", (each) => each.key && formatBytes(each.bytes), "number"],
    ["revision", (each) => each.mod_revision, "number"],
  ];
  return [
    entries.length
      ? table(`${plural(count, "key")} in total`, columns, entries, (each) => each.key ?? each.prefix)
      : emptyText(
          "There are no keys here. Try a shorter prefix, or store a key with ",
          h("code", null, "coord put KEY VALUE"),
          ".",
        ),
    pager(route, after),
  ];
}

function history({ edits, versions, is_compacted: isCompacted, after }, route) {
  const [newest] = versions;
  const shown = edits.length ? versions.slice(0, 1) : versions; // a setting has its table of edits
  const version = (each, at) =>
    h(
      "li",
      { class: "card", "data-key": each.mod_revision },
      h("h3", null, `Version ${each.version} `, h("small", null, `revision ${each.mod_revision}`)),
      h(
        "pre",
        { tabindex: 0 },
        each.value && versions[at + 1]?.value ? markNewLines(each.value, versions[at + 1].value) : valueText(each),
      ),
    );
  return [
    newest &&
      facts(
        ["As of revision", route.query.get("after")],
        ["Created at revision", newest.create_revision],
        ["Size", formatBytes(newest.bytes)],
        ["Lease", leaseLink(newest.lease) || "none"],
      ),
    newest && h("ol", { class: "versions" }, shown.map(version)),
    shown.length < versions.length &&
      h(
        "details",
        null,
        h("summary", null, "Earlier versions in full"),
        h("ol", { class: "versions" }, versions.map(version).slice(1)),
      ),
    isCompacted ? emptyText("Older versions have been compacted.") : !newest && emptyText("This key does not exist."),
    pager(route, after, ["Current version", "Older versions"]),
  ];
}

function markNewLines(text, previous) {
  const old = new Set(previous.split("\n"));
  return text.split("\n").map((line, at) => {
    const shown = at ? `\n${line}` : line;
    return old.has(line) ? shown : h("ins", null, shown);
  });
}

function changeList({ changes, isCut }) {
  if (!changes.length) return emptyText("Changes appear here as they happen.");
  const row = (each) =>
    h(
      "li",
      { "data-key": `${each.mod_revision} ${each.key}` },
      badge(each.change),
      // A deleted key is opened as it was just before.
      link(
        withQuery("/keys", { key: each.key, after: each.version ? "" : each.mod_revision - 1 }),
        h("code", null, each.key),
      ),
      h("small", { title: "Revision" }, each.mod_revision),
    );
  return [
    h("ol", { class: "feed card" }, changes.map(row)),
    isCut && h("small", null, "Some changes are not shown. ", h("code", null, "coord watch"), " shows all of them."),
  ];
}
