// Shows the page for the current URL, and updates it when the cluster changes.

import { BASE_PATH, clearSession, events, getSession, loadRights, post } from "./api.js";
import { askToConfirm, errorText, link, notify } from "./components.js";
import { h, morph } from "./dom.js";
import { logInPage } from "./log_in.js";
import { backLink, drawNav, drawSettings, startShell, TITLES } from "./shell.js";

// The page at /jobs is jobs.js, that of one job is job.js. Each page exports title(route), topic (of its
// live updates), load(route) → data, and view(data, route, tools) → nodes, where the tools are draw(),
// refresh() and go(). It can export enter(route), leave(), isUnsaved(), and hasSamples. Loading can take long:
// load gets a second argument, show(data), for what there is so far, which returns false once the page is left.
// A page with hasSamples is loaded again every two seconds, and needs no topic.
const WITH_DETAILS = ["jobs", "schedules", "queues", "gates", "pipelines", "functions", "leases"]; // these also have a page for a single one
const REDRAW_MS = 10_000; // keeps texts such as "5 s ago" current
const SAMPLE_MS = 2_000;
const RECONNECT_MS = 2_000;
const PRELOAD_MS = 2_000; // then all pages are loaded, so that they can be opened if the console is gone

const main = document.getElementById("main");
const live = document.getElementById("live");
let shown = null; // {page, route, data}
let latestRoute = null; // of the last call of open()
let updates = null; // the EventSource
let loading = false,
  isOutdated = false;

function readRoute() {
  const [, part = "", name = ""] = location.pathname.slice(BASE_PATH.length).split("/").map(decodeURIComponent);
  return { part, name, query: new URLSearchParams(location.search) };
}

/** Open a page of the console. */
export function go(path, { replace = false } = {}) {
  history.replaceState({ scrollY }, ""); // for the way back
  history[replace ? "replaceState" : "pushState"](null, "", BASE_PATH + path);
  open();
}

const importList = (part) => import(`./${part || "overview"}.js`);
const importDetails = (part) => import(`./${part.slice(0, -1)}.js`);

/** The module of a page; null if the page does not exist. */
async function findPage({ part, name }) {
  if (name) return WITH_DETAILS.includes(part) ? importDetails(part) : null;
  return Object.hasOwn(TITLES, part) ? importList(part) : null;
}

async function open({ anew = false } = {}) {
  const route = readRoute();
  latestRoute = route;
  let page;
  try {
    page = await findPage(route);
  } catch {
    showStatus("The console does not answer. Reload the page.", true);
    return;
  }
  if (route !== latestRoute) return; // another page was opened in the meantime
  const isSamePage = !anew && shown?.page === page && shown?.route.name === route.name;
  const before = shown;
  shown = { page, route, data: isSamePage ? before.data : null };
  const title = page ? page.title(route) : "Not found";
  document.title = `${title} · coord`;
  drawNav(route.part);
  if (!page) {
    morph(main, h("main", null, h("h1", null, "This page does not exist"), link("/", "Go to the overview")));
    return;
  }
  if (!isSamePage) {
    before?.page?.leave?.();
    main.replaceChildren(h("p", { class: "quiet" }, "Loading…"));
    scrollTo(0, 0);
    page.enter?.(route);
  }
  shown.scrollY = history.state?.scrollY;
  listen(page.topic);
  await refresh();
}

/** Load the data of the page again; once at a time, and once more if something changed meanwhile. */
async function refresh({ isNews = false } = {}) {
  if (isNews && shown?.data?.isSettled) return; // too costly to repeat for each change
  if (loading) {
    isOutdated = true;
    return;
  }
  loading = true;
  do {
    isOutdated = false;
    const current = shown;
    try {
      const show = (data) => {
        if (current !== shown) return false;
        current.data = data;
        draw();
        return true;
      };
      const [data] = await Promise.all([current.page.load(current.route, show), loadRights()]);
      if (current === shown && !current.page.topic) showStatus("live");
      if (!show(data)) isOutdated = true;
      else if (data.isSettled) isOutdated = false;
    } catch (error) {
      if (current !== shown) isOutdated = true;
      else if (error.status === 401) showLogIn(current);
      else if (!current.data || [400, 403].includes(error.status)) {
        current.data = null;
        main.replaceChildren(h("h1", null, current.page.title(current.route)), h("p", { class: "bad" }, error.message));
      } else if (!current.page.topic) showStatus(`This page is out of date, and tries again: ${error.message}`, true);
    }
  } while (isOutdated && shown.page);
  loading = false;
}

/** Follow what changes without any news, such as the waiting time in a stuck queue, or the time left of a lease. */
function sample() {
  if (!shown?.page?.hasSamples || document.hidden || loading || main.querySelector(".log-in")) return;
  const awaitsNews = shown.page.topic && document.body.classList.contains("lost");
  if (!awaitsNews) refresh({ isNews: true });
}

/** Show the log-in form in place of the page. */
function showLogIn(current) {
  listen(null);
  showStatus("");
  if (main.querySelector(".log-in")) return;
  current.data = null; // it may belong to the previous user
  main.replaceChildren(logInPage(restart));
  main.querySelector("input").focus();
  drawUser();
}

/** Show the page again after a log-in or log-out. */
async function restart() {
  clearSession();
  await Promise.all([open({ anew: true }), drawUser()]);
}

function draw() {
  if (!shown?.data) return;
  if (!performance.getEntriesByName("content").length) performance.mark("content"); // for measurements
  morph(main, h("main", null, backLink(shown.route), shown.page.view(shown.data, shown.route, { draw, refresh, go })));
  if (shown.scrollY) scrollTo(0, shown.scrollY);
  shown.scrollY = 0;
}

/** Show the user, with a button to log out. */
async function drawUser() {
  const logOut = () =>
    post("/api/log-out")
      .then(restart)
      .catch((error) => notify(errorText(error), "bad"));
  const { user, logged_in: isLoggedIn } = await getSession();
  const isLoggingIn = main.querySelector(".log-in");
  morph(
    document.getElementById("who"),
    h(
      "p",
      null,
      isLoggingIn
        ? null
        : [
            h("span", { title: `Changes are recorded as made by ${user}` }, user),
            isLoggedIn ? h("button", { type: "button", onclick: logOut }, "Log out") : null,
          ],
    ),
  );
}

// --- live updates ------------------------------------------------------------------------------

/** Receive the updates of a topic instead of the previous one; null for none. */
function listen(topic) {
  if (updates && updates.topic === topic && updates.readyState !== EventSource.CLOSED) return;
  updates?.close();
  updates = null;
  if (document.hidden || !topic) return;
  const source = Object.assign(events(`/api/live?topic=${topic}`), { topic });
  source.addEventListener("news", (event) => {
    const { lost, log_in: needsLogIn } = JSON.parse(event.data);
    showStatus(
      !lost ? "live" : needsLogIn ? "" : `The cluster does not answer (${lost}). This page reconnects by itself.`,
      Boolean(lost) && !needsLogIn,
    );
    if (!lost || needsLogIn) refresh({ isNews: true });
  });
  source.onerror = () => {
    if (source !== updates) return;
    showStatus("The console does not answer. This page reconnects by itself.", true);
    if (source.readyState === EventSource.CLOSED) setTimeout(() => source === updates && listen(topic), RECONNECT_MS);
  };
  updates = source;
}

function showStatus(text, isProblem = false) {
  document.body.classList.toggle("lost", isProblem);
  if (live.textContent !== text) live.textContent = text;
}

document.addEventListener("visibilitychange", () => {
  if (document.hidden)
    updates?.close(); // a browser has only few connections for all its tabs
  else if (shown?.page) listen(shown.page.topic);
});

document.addEventListener("click", async (event) => {
  const target = /** @type {Element} */ (event.target).closest("a[href^='/']");
  if (!target || event.defaultPrevented || event.button || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  if (shown?.page?.isUnsaved?.() && !(await askToConfirm("Your changes are not saved. Discard them?", "Discard")))
    return;
  go(target.getAttribute("href").slice(BASE_PATH.length));
  if (target.closest("nav")) main.focus({ preventScroll: true });
});
addEventListener("beforeunload", (event) => shown?.page?.isUnsaved?.() && event.preventDefault());
addEventListener("popstate", () => {
  if (shown?.page?.isUnsaved?.()) notify("Your changes were not saved.", "bad");
  open();
});
history.scrollRestoration = "manual";
setInterval(draw, REDRAW_MS);
setInterval(sample, SAMPLE_MS);
startShell();
open();
setTimeout(
  () => Promise.allSettled([...Object.keys(TITLES).map(importList), ...WITH_DETAILS.map(importDetails)]),
  PRELOAD_MS,
);
drawUser()
  .then(() => drawSettings(draw))
  .catch((error) => showStatus(error.message, true));
