// What surrounds every page: the search, the navigation and the settings.

import { allowedNames, get, getSession } from "./api.js";
import { h, morph } from "./dom.js";
import { browserZone, chooseZone, zone } from "./format.js";
import { icon } from "./icons.js";

const GROUPS = {
  "": { "": "Overview", activity: "Activity" },
  Work: { jobs: "Jobs", errors: "Errors", queues: "Queues", functions: "Functions", workers: "Workers" },
  Automation: { schedules: "Schedules", pipelines: "Pipelines", gates: "Gates", builds: "Builds" },
  Coordination: {
    settings: "Settings",
    services: "Services",
    items: "Item queues",
    partitions: "Partitions",
    progress: "Progress",
    keys: "Keys",
    leases: "Leases",
    locks: "Locks and elections",
    members: "Members",
  },
};
// The pages of the access keys 0 to 9.
const ACCESS_KEYS = "activity,,jobs,schedules,queues,gates,pipelines,workers,errors,functions".split(",");
const SCHEDULE_PAGES = ["schedules", "activity"]; // all that a role for some schedules usually needs
// These are in the menu only while they have content. On the other pages, a user can create some.
const OPTIONAL_PAGES = ["pipelines", "builds", "settings", "services", "items", "partitions", "progress"];
const SECTIONS_MS = 15_000; // how long the console's answer about their content is used
const THEME_KEY = "coord-theme";

/** The title of each page in the navigation, by its path. */
export const PAGES = Object.assign({}, ...Object.values(GROUPS));
export const TITLES = { ...PAGES, search: "Search" };

const root = document.documentElement;
const menuButton = document.getElementById("menu-button");
const showMenu = (isShown) => menuButton.setAttribute("aria-expanded", isShown);

/** Apply the chosen theme, let the menu of a phone open, and let the search field `go` to its page. */
export function startShell(go) {
  const field = /** @type {HTMLInputElement} */ (document.querySelector("#search input"));
  field.form.onsubmit = (event) => {
    event.preventDefault();
    go(`/search?${new URLSearchParams({ text: field.value })}`);
    document.getElementById("main").focus({ preventScroll: true });
  };
  addEventListener("keydown", (event) => {
    const isTyping = document.activeElement.matches("input, textarea, select");
    const isWanted = event.ctrlKey || event.metaKey ? event.key === "k" : event.key === "/" && !isTyping;
    if (!isWanted || document.querySelector("dialog[open], .log-in")) return;
    event.preventDefault();
    showMenu(true);
    field.focus();
    field.select();
  });
  root.dataset.theme = localStorage.getItem(THEME_KEY) ?? "system";
  menuButton.prepend(icon("menu"));
  menuButton.onclick = () => showMenu(menuButton.getAttribute("aria-expanded") === "false");
}

export const closeMenu = () => showMenu(false);
export const hasOnlySomeSchedules = () => allowedNames("schedules").length > 0;

let sections = { readAt: 0, withContent: [] };

/** Forget which pages have content, because that depends on the user. */
export function clearSections() {
  sections = { readAt: 0, withContent: [] };
}

/** Read which pages have content, unless that was done recently. After a failure, the menu stays as it is. */
export async function loadSections() {
  const current = sections;
  if (Date.now() - current.readAt < SECTIONS_MS) return;
  current.readAt = Date.now();
  current.withContent = await get("/api/v1/sections").catch(() => current.withContent);
}

export function drawNav(part) {
  const item = ([path, title]) =>
    h(
      "a",
      {
        href: `/${path}`,
        "data-key": path || "overview",
        accesskey: ACCESS_KEYS.includes(path) && ACCESS_KEYS.indexOf(path),
        "aria-current": path === part && "page",
      },
      icon(path || "overview"),
      title,
    );
  const main = hasOnlySomeSchedules() ? SCHEDULE_PAGES : [];
  const isListed = (path) => path === part || !OPTIONAL_PAGES.includes(path) || sections.withContent.includes(path);
  const others = (pages) => Object.entries(pages).filter(([path]) => !main.includes(path) && isListed(path));
  const groups = Object.entries(GROUPS).map(([name, pages]) =>
    h("div", null, name && h("p", null, name), others(pages).map(item)),
  );
  const folded = () => [
    h(
      "div",
      null,
      main.map((path) => item([path, PAGES[path]])),
    ),
    h("details", { open: !main.includes(part) }, h("summary", null, "Other pages"), groups),
  ];
  morph(document.getElementById("nav"), h("nav", null, main.length ? folded() : groups));
}

/** The link from the page of a single thing to its list. */
export const listLink = (part) => h("a", { class: "back", href: `/${part}` }, icon("left"), TITLES[part]);
export const backLink = ({ part, name }) => name && listLink(part);

export async function drawSettings(drawPage) {
  const { version } = await getSession();
  document.getElementById("settings").replaceChildren(
    setting("Times in", [...new Set([browserZone, "UTC"])], zone, (name) => {
      chooseZone(name);
      drawPage();
    }),
    setting("Theme", ["system", "light", "dark"], root.dataset.theme, (name) => {
      root.dataset.theme = name;
      localStorage.setItem(THEME_KEY, name);
    }),
    h("p", null, `coord ${version}`),
  );
}

function setting(label, values, chosen, choose) {
  const options = values.map((value) => h("option", { value, selected: value === chosen }, value));
  return h("label", null, label, h("select", { onchange: (event) => choose(event.currentTarget.value) }, options));
}
