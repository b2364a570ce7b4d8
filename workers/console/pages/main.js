// Shows the page for the current URL, and updates it when the cluster changes.

import { BASE_PATH, clearSession, get, getSession, loadRights, post } from "./api.js";
import { errorText, link, notify, PAGE_OPENED } from "./components.js";
import { h, morph } from "./dom.js";
import { hasUnkeptDrafts } from "./drafts.js";
import { formatClock, percentDecoded, zone } from "./format.js";
import { dropClick, holdEarlyClicks, releaseClick } from "./held_clicks.js";
import { logInPage } from "./log_in.js";
import {
  backLink,
  clearSections,
  closeMenu,
  drawNav,
  drawSettings,
  hasOnlySomeSchedules,
  loadSections,
  startShell,
  TITLES,
} from "./shell.js";
import { drawStatus, status } from "./status.js";

// The page at /jobs is jobs.js, that of one job is job.js. Each page exports title(route), topic (of its
// live updates), load(route) → data, and view(data, route, tools) → nodes, where the tools are draw(),
// refresh() and go(). It can export enter(route), leave(), and hasSamples. Loading can take long:
// load gets a second argument, show(data), for what there is so far, which returns false once the page is left.
// A page with hasSamples, or whose data has it, is loaded again every two seconds, and needs no topic.
const WITH_DETAILS = ["jobs", "schedules", "queues", "gates", "pipelines", "functions", "leases"]; // these also have a page for a single one
const WATCHES_MAX = 100; // how many counters of live updates a page remembers
const ASK_MS = 500; // between two questions for news
const NEWS_MS = 10_000; // timeout of such a question
const RELOAD_MS = 10_000; // without news too: much depends on the time, or lies outside the topic
const SAMPLE_MS = 2_000;
const PRELOAD_MS = 2_000; // then all pages are loaded, so that they can be opened if the console is gone

const main = document.getElementById("main");
let shown = null; // {page, route, data, news, loadedAt}
let latestRoute = null; // of the last call of open()
let loadedRoute = null; // of the data on the page
let wasLoggedIn = false; // so a request to log in means that the login has expired
let loading = false,
  isOutdated = false;

function readRoute() {
  const [, part = "", name = ""] = location.pathname.slice(BASE_PATH.length).split("/").map(percentDecoded);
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
  dispatchEvent(new Event(PAGE_OPENED));
  let page;
  try {
    page = await findPage(route);
  } catch {
    notify("The console did not respond. Reload the page.", "bad");
    return;
  }
  if (route !== latestRoute) return; // another page was opened in the meantime
  const isSamePage = !anew && shown?.page === page && shown?.route.name === route.name;
  const before = shown;
  shown = { page, route, data: isSamePage ? before.data : null, loadedAt: 0 };
  Object.assign(status, { failure: "", isShown: isSamePage && status.isShown });
  drawStatus();
  const title = page ? page.title(route) : "Not found";
  document.title = `${title} · coord`;
  drawNav(route.part);
  closeMenu();
  if (!page) {
    morph(main, h("main", null, h("h1", null, "This page does not exist"), link("/", "Go to the overview")));
    return;
  }
  if (!isSamePage) {
    dropClick();
    before?.page?.leave?.();
    main.replaceChildren(h("p", { class: "quiet" }, "Loading…"));
    scrollTo(0, 0);
    page.enter?.(route);
  }
  shown.scrollY = history.state?.scrollY;
  await refresh();
}

/** Load the data of the page again; once at a time, and once more if something changed meanwhile. */
async function refresh({ isNews = false } = {}) {
  if (isNews && shown?.data?.isSettled && shown.route === loadedRoute && !status.failure) {
    shown.loadedAt = Date.now();
    draw(); // its times; loading is too costly to repeat for each change
    return;
  }
  if (loading) {
    isOutdated = true;
    return;
  }
  loading = true;
  do {
    isOutdated = false;
    status.behindSince ||= Date.now();
    const current = shown;
    try {
      const show = (data) => {
        if (current !== shown) return false;
        current.data = data;
        loadedRoute = current.route;
        draw();
        if (loadedRoute === latestRoute) releaseClick();
        return true;
      };
      const [data] = await Promise.all([current.page.load(current.route, show), loadRights()]);
      if (!show(data)) isOutdated = true;
      else {
        if (data.isSettled) isOutdated = false;
        const remark = data.isSettled ? `as of ${formatClock(Date.now(), zone)}` : "";
        Object.assign(status, { failure: "", remark, isShown: true, behindSince: 0 });
      }
    } catch (error) {
      if (current !== shown) isOutdated = true;
      else if (error.status === 401) showLogIn(current);
      else showFailure(current, error);
    }
    current.loadedAt = Date.now();
    drawStatus();
    if (!main.querySelector(".log-in")) loadSections().then(() => drawNav(shown.route.part));
  } while (isOutdated && shown.page);
  loading = false;
}

/** A refusal replaces the page. After any other failure its content stays, under a warning. */
function showFailure(current, error) {
  dropClick();
  const isRefusal = [400, 403, 404, 422].includes(error.status);
  status.failure = isRefusal ? "" : error.message.replace(/\.?$/, ".");
  if (current.data && !isRefusal) return;
  current.data = null;
  status.isShown = false;
  const reason =
    error.status === 403 ? `You do not have permission to view this page: ${error.message}` : error.message;
  morph(main, h("main", null, h("h1", null, current.page.title(current.route)), h("p", { class: "bad" }, reason)));
}

/** Show the log-in form in place of the page. */
function showLogIn(current) {
  Object.assign(status, { outage: "", failure: "", isShown: false });
  drawStatus();
  if (main.querySelector(".log-in")) return;
  clearSession();
  current.data = null; // it may belong to the previous user
  main.replaceChildren(logInPage(restart, wasLoggedIn));
  main.querySelector("input").focus();
  drawUser();
}

/** Show the page again after a log-in or log-out. */
async function restart() {
  clearSession();
  clearSections();
  wasLoggedIn = false;
  await Promise.all([openFirstPage(), drawUser()]);
}

/** A role for some schedules starts in their calendar instead of the overview. */
async function openFirstPage() {
  if (!readRoute().part) await loadRights();
  if (!readRoute().part && hasOnlySomeSchedules()) history.replaceState(null, "", `${BASE_PATH}/schedules?view=day`);
  await open({ anew: true });
  // Imported only now, so that it does not delay the page.
  const { findActions, forgetActions } = await import("./bulk_progress.js");
  forgetActions();
  if (!main.querySelector(".log-in")) findActions();
}

function draw() {
  if (!shown?.data) return;
  if (!performance.getEntriesByName("content").length) performance.mark("content"); // for measurements
  drawNav(shown.route.part); // it depends on the rights, which load with the page
  morph(main, h("main", null, backLink(shown.route), shown.page.view(shown.data, shown.route, { draw, refresh, go })));
  if (shown.scrollY) scrollTo(0, shown.scrollY);
  shown.scrollY = 0;
}

/** Show the user, with a button to log out. */
async function drawUser() {
  const logOut = () => {
    wasLoggedIn = false;
    post("/api/log-out")
      .then(restart)
      .catch((error) => notify(errorText(error), "bad"));
  };
  const { user, can_log_out: canLogOut, logged_in: isLoggedIn } = await getSession();
  wasLoggedIn ||= isLoggedIn;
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
            canLogOut ? h("button", { type: "button", onclick: logOut }, "Log out") : null,
          ],
    ),
  );
}

// --- live updates ------------------------------------------------------------------------------

/** Ask for news with short requests. A browser has only six connections for all its tabs, so none is kept. */
async function follow() {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, ASK_MS));
    const current = shown;
    if (!current?.page || document.hidden || main.querySelector(".log-in")) continue;
    status.askingSince = Date.now();
    const hasNews = await askForNews(current);
    status.askingSince = 0;
    if (current !== shown || status.outage) continue;
    const isSampled = current.page.hasSamples || current.data?.hasSamples || status.failure;
    const isDue = !loading && Date.now() - current.loadedAt > (isSampled ? SAMPLE_MS : RELOAD_MS);
    if (hasNews || isDue) refresh({ isNews: true });
    else if (main.querySelector("[data-held]")) draw();
  }
}

/** Whether something has changed since the last call; notes an outage in the status. */
async function askForNews(current) {
  const { topic } = current.page;
  status.outage &&= topic ? status.outage : "";
  if (!topic) return false;
  try {
    const { watch, number, lost, log_in: needsLogIn } = await get(`/api/v1/live/last?topic=${topic}`, NEWS_MS);
    status.outage = lost && !needsLogIn ? `The cluster is not responding (${lost}).` : "";
    // Behind a load balancer, each console counts for itself.
    if (!current.news || current.news.size > WATCHES_MAX) current.news = new Map();
    const before = current.news.get(watch);
    current.news.set(watch, number);
    return number !== before;
  } catch (error) {
    const isRefusal = [401, 403].includes(error.status); // loading the page shows it
    status.outage = isRefusal ? "" : error.message;
    current.news = null;
    return isRefusal;
  }
}

document.addEventListener("visibilitychange", () => {
  if (!shown) return;
  status.behindSince = 1; // until it has been loaded again
  shown.loadedAt = 0;
  drawStatus();
});

document.addEventListener("click", (event) => {
  const target = /** @type {Element} */ (event.target).closest("a[href^='/']");
  if (!target || event.defaultPrevented || event.button || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  go(target.getAttribute("href").slice(BASE_PATH.length));
  if (target.closest("nav")) main.focus({ preventScroll: true });
});
addEventListener("beforeunload", (event) => hasUnkeptDrafts() && event.preventDefault());
addEventListener("popstate", () => open());
history.scrollRestoration = "manual";
setInterval(drawStatus, ASK_MS);
startShell(go);
holdEarlyClicks(main, () => loadedRoute !== latestRoute);
openFirstPage();
follow();
setTimeout(
  () => Promise.allSettled([...Object.keys(TITLES).map(importList), ...WITH_DETAILS.map(importDetails)]),
  PRELOAD_MS,
);
drawUser()
  .then(() => drawSettings(draw))
  .catch((error) => notify(error.message, "bad"));
