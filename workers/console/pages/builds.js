// Builds with their versions and servers, and buttons to rebuild, roll back and delete.

import { get } from "./api.js";
import { h } from "./dom.js";
import { emptyText, link, pageHeader, relativeTime, table } from "./components.js";
import { partialNote } from "./coordination.js";
import { formatNumber, plural, withQuery } from "./format.js";
import { planButton } from "./plan_dialog.js";

const STATES = {
  current: ["healthy", "up to date"],
  building: ["running", "building"],
  failing: ["warning", "failing"],
  stalled: ["warning", "stalled"],
  unbuilt: ["warning", "no builder running"],
  given_up: ["error", "stopped retrying"],
  deleted: ["deleted", "deleted"],
};

export const hasSamples = true;
export const title = () => "Builds";
export const load = ({ query }) => get(withQuery("/api/v1/builds", { search: query.get("search") }));

/** @param {Loaded<typeof load>} data */
export const view = (data, { query }, { go, refresh }) => [
  pageHeader(title(), (data.omitted > 0 || query.has("search")) && searchForm(query.get("search") ?? "", go)),
  partialNote(data),
  data.omitted > 0 && h("p", { class: "quiet" }, `To find ${plural(data.omitted, "more build")}, search by name.`),
  data.builds.length
    ? data.builds.map((build) => buildSection(build, refresh))
    : emptyText(
        query.has("search") ? "No build has this text in its name. " : "There are no builds. ",
        "A build computes one result for all servers, such as a search index. See ",
        h("code", null, "coord build --help"),
        ".",
      ),
];

function searchForm(search, go) {
  const onsubmit = (event) => {
    event.preventDefault();
    go(withQuery("/builds", { search: event.currentTarget.elements.search.value.trim() }));
  };
  return h(
    "form",
    { class: "acts", role: "search", onsubmit, "data-key": `search ${search}` },
    h("input", { type: "search", name: "search", value: search, "aria-label": "Name of a build", "data-own": true }),
    h("button", null, "Search"),
  );
}

/** The state of a build. */
export function buildBadge({ state }) {
  const [tone, label] = STATES[state];
  return h("span", { class: "badge", "data-state": tone }, label);
}

function buildSection(build, refresh) {
  const { name, title } = build;
  const options = { subject: `build ${title}`, onDone: refresh };
  const fields = () =>
    h(
      "label",
      { class: "choice" },
      h("input", { type: "checkbox", name: "verify", checked: true }),
      "Verify the stored data first",
    );
  const rollbackButton = ({ version }) =>
    planButton(`Roll back to ${version}`, "/api/v1/builds/rollback", { name, to: version }, { fields, ...options });
  const versionColumns = [
    ["Version", (row) => String(row.version)],
    ["State", (row) => row.state + (row.rollback_to ? `, rollback to ${row.rollback_to}` : "")],
    ["Published", (row) => relativeTime(row.published_unix_ms)],
    ["Bytes", (row) => formatNumber(row.size_bytes)],
    ["", (row) => row.can_roll_back && rollbackButton(row)],
  ];
  const serverColumns = [
    ["Server", (row) => row.name],
    ["Version", (row) => String(row.version || "none")],
    ["Status", (row) => serverBadge(row, build)],
  ];
  return h(
    "section",
    { "data-key": name },
    h("h2", null, h("bdi", null, title), " ", buildBadge(build)),
    build.error && h("p", { class: "error-line bad", dir: "auto" }, build.error),
    h(
      "p",
      { class: "acts" },
      planButton(
        "Rebuild",
        "/api/v1/builds/rebuild",
        { name },
        { ...options, done: `Requested a rebuild of ${title}` },
      ),
      !name.includes("/") &&
        build.state !== "deleted" &&
        planButton("Delete", "/api/v1/builds/delete", { name }, options),
      build.job && link(`/jobs/${build.job}`, "Last job"),
      name.includes("/") && link(withQuery("/locks", { prefix: name }), "Attempts and progress"),
    ),
    build.versions.length > 0 && table(`Versions of ${title}`, versionColumns, build.versions, (row) => row.version),
    build.servers.length
      ? table(`Servers of ${title}`, serverColumns, build.servers, (row) => build.servers.indexOf(row))
      : emptyText("No server reports that it follows this build."),
  );
}

function serverBadge({ version, problem }, build) {
  if (problem) return h("span", { class: "badge", "data-state": "warning" }, problem);
  if (version && version === build.version) return buildBadge({ state: "current" });
  return h("span", { class: "badge", "data-state": "running" }, build.version ? "loading" : "waiting");
}
