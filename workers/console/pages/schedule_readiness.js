// Says on the pages of schedules, and in their questions, that runs cannot start or are overdue.

import { get } from "./api.js";
import { absoluteTime, link } from "./components.js";
import { addDays, todayIn, wallTime } from "./dates.js";
import { h } from "./dom.js";
import { plural, zone } from "./format.js";
import { icon } from "./icons.js";
import { DAYS_MAX, pathWith } from "./schedule_parts.js";

const WAIT_MS = 2_000; // a page or a question then appears with the previous answer
const FAST_MS = 500; // an answer that took longer is not requested again for every change
const REST_FACTOR = 10; // it is then kept for this many times as long as it took
const REASONS_SHOWN = 3;

/** @type {Schemas["Readiness"] | null} */
let known = null;
let request = { query: "", keptUntil: 0, done: null };

/** Read the state of the workers and the schedules; `job` and `queue` are those of a schedule that is not saved yet. */
export async function loadReadiness({ job = "", queue = "" } = {}) {
  const query = String(new URLSearchParams({ job, queue }));
  if (request.query !== query || Date.now() >= request.keptUntil) {
    const began = Date.now();
    const current = { query, keptUntil: Infinity, done: null };
    request = current;
    current.done = get(`/api/v1/schedule-readiness?${query}`)
      .catch(() => null) // the page's own request reports an outage or a missing login
      .then((answer) => {
        const tookMs = Date.now() - began;
        current.keptUntil = tookMs > FAST_MS && answer?.workers !== 0 ? Date.now() + REST_FACTOR * tookMs : 0;
        known = answer;
      });
  }
  await Promise.race([request.done, new Promise((resolve) => setTimeout(resolve, WAIT_MS))]);
}

/** Whether the next run of a schedule should have started. */
export const isOverdue = ({ next_unix_ms: next }) => Boolean(next) && next <= (known?.overdue_until_unix_ms ?? 0);

/** The time of the earliest overdue run; 0 if there is none. */
export const overdueSince = () => known?.overdue_since_unix_ms ?? 0;

/** The calendar's range of days from a past time until today, as far as one list reaches. */
export function daysSince(unixMs, where = zone) {
  const today = todayIn(where);
  return { day: [wallTime(unixMs, where).slice(0, 10), addDays(today, 1 - DAYS_MAX)].sort()[1], last_day: today };
}

/** Why runs cannot start, as a sentence; "" if they can. `subjects` have `runs`, and may have a `queue`. */
function obstacleText(subjects) {
  if (known.workers === 0) return "No worker is running.";
  const concerns = (obstacle) =>
    subjects?.some(({ runs, queue }) => runs === obstacle.runs && (!queue || queue === obstacle.queue)) ??
    obstacle.active > 0;
  const reasons = [...new Set(known.obstacles.filter(concerns).map(({ reason }) => reason))];
  const more = reasons.length > REASONS_SHOWN ? `; and ${reasons.length - REASONS_SHOWN} more` : "";
  const text = reasons.slice(0, REASONS_SHOWN).join("; ") + more;
  return text && `${text[0].toUpperCase()}${text.slice(1)}.`;
}

const overdueText = () =>
  known.overdue > 0 && [
    ` ${plural(known.overdue, "schedule is", "schedules are")} overdue, ${known.overdue > 1 ? "the first " : ""}since `,
    absoluteTime(known.overdue_since_unix_ms),
    ".",
  ];

const notice = (attributes, ...text) =>
  h("div", { class: "obstacle", "data-state": "warning", ...attributes }, icon("errors"), h("p", null, text));

/** The notice above a page; null if all is well. Without `subjects`, it is about all schedules. */
export function readinessNotice(subjects = null) {
  const obstacle = known && obstacleText(subjects);
  if (!obstacle && !known?.overdue) return null;
  const effect =
    known.workers === 0
      ? "Nothing is sent until one starts."
      : subjects
        ? "This schedule cannot send anything."
        : `${plural(
            known.obstacles.reduce((sum, { active }) => sum + active, 0),
            "schedule",
          )} cannot send anything.`;
  const calendar = pathWith([], { view: "day", ...daysSince(known.overdue_since_unix_ms), outcome: "planned" });
  return notice(
    { role: "status", "data-key": "obstacle" },
    obstacle && [h("strong", null, obstacle), ` ${effect}`],
    overdueText(),
    obstacle && known.waiting > 0 && ` ${plural(known.waiting, "schedule has", "schedules have")} a run that waits.`,
    known.overdue > 0 && [" ", link(calendar, "Show the overdue runs")],
    known.workers === 0 && [" ", link("/workers", "Show the workers")],
  );
}

/** The warning in a question that starts runs of some subjects; null if they can start. */
export async function sendWarning(subjects, unsaved = {}) {
  await loadReadiness(unsaved);
  const obstacle = known && obstacleText(subjects);
  const effect = " Nothing is sent until that changes, and a run that waits too long may expire or be missed.";
  return obstacle ? notice({}, h("strong", null, obstacle), effect, overdueText()) : null;
}
