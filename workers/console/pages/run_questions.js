// What the dialogs show before a run is approved.

import { get } from "./api.js";
import { errorText, jsonText, notify, table } from "./components.js";
import { h, morph } from "./dom.js";
import { plural } from "./format.js";
import { displayJson } from "./json.js";

const STAGES_SHOWN = 4;
const JOBS_SHOWN = 5; // of each stage
let listsAllOf = ""; // the path of the pipeline whose items were all requested

/** The `details` of an approval in the pipeline at `path`: its results, and warnings about their input. */
export const approvalDetails =
  (path, signal, { allowsOutdated = false } = {}) =>
  async () => {
    // Requested only now, because the check reads the history of all upstream runs.
    const [run, review] = await Promise.all([get(`${path}/details?brief=true&outdated=true`), readReview(path)]);
    const stages = stagesBefore(run, signal).filter((stage) => stage.done > 0);
    const results = await Promise.all(stages.slice(0, STAGES_SHOWN).map((stage) => stageResults(path, stage)));
    const consent = h("input", { type: "checkbox", name: "allow_outdated", required: true });
    return [
      Boolean(run.period) && h("p", null, `This run processes the data of ${run.period}.`),
      reviewDetails(review, path),
      results,
      stages.length > STAGES_SHOWN && notShown(plural(stages.length - STAGES_SHOWN, "earlier stage")),
      inputWarnings(run),
      Boolean(run.outdated_by) && allowsOutdated && h("label", null, consent, " Approve the outdated results anyway"),
    ];
  };

/** The review of the pipeline at `path`; with all items, once the user has asked for them. */
export const readReview = (path) => get(`${path}/review?all_items=${path === listsAllOf}`);

/** What a recomputation repeats, and the items that differ from a rejected run and from the earlier runs of its period. */
export function reviewDetails(review, path) {
  const showAll = async ({ currentTarget }) => {
    const shown = currentTarget.closest(".review");
    listsAllOf = path;
    try {
      morph(shown, reviewDetails(await readReview(path), path));
    } catch (error) {
      notify(errorText(error), "bad");
    }
  };
  const changesOf = (stage) => [
    stage.since_rejection &&
      itemChanges(`Items of stage ${stage.name} since the rejection`, stage.since_rejection, showAll),
    Object.keys(stage.counts).length > 0 && [
      stage.since_rejection && h("p", null, `Compared with what has already run, stage ${stage.name} has these items:`),
      itemChanges(`Items of stage ${stage.name}`, stage, showAll),
    ],
  ];
  const notes = review.notes.map((text) => h("p", null, text));
  return h("div", { class: "review" }, notes, review.stages.map(changesOf));
}

function itemChanges(title, { counts, items }, showAll) {
  const kinds = Object.entries(counts).map(([kind, count]) => `${count} ${kind}`);
  const caption = `${title}: ${kinds.join(", ")}`;
  if (!items.length) return h("p", null, `${caption}.`);
  const values = (args) => args && h("code", null, displayJson(args));
  const differing = Object.values(counts).reduce((sum, count) => sum + count) - (counts.unchanged ?? 0);
  return [
    table(
      caption,
      [
        ["item", (each) => each.item],
        ["change", (each) => [each.kind, Boolean(each.why) && h("small", null, ` because ${each.why}`)]],
        ["earlier", (each) => values(each.before)],
        ["new", (each) => values(each.after)],
      ],
      items,
      (each) => `${each.item} ${displayJson([each.before, each.after])}`,
    ),
    differing > items.length &&
      h(
        "p",
        { class: "acts" },
        `The list omits ${plural(differing - items.length, "item")}.`,
        h("button", { type: "button", onclick: showAll }, "Show all items"),
      ),
  ];
}

/** The work and the input without which a run has continued. */
export function inputWarnings(run) {
  const incomplete = run.stages.filter((stage) => stage.missing);
  const texts = incomplete.map((stage) => `The input of stage ${stage.name} was incomplete; ${stage.missing}.`);
  return [...run.lacks, ...texts].map((text) => h("p", { class: "bad" }, text));
}

/** The stages before those that wait for a signal, the nearest first. */
function stagesBefore(run, signal) {
  const byName = new Map(run.stages.map((stage) => [stage.name, stage]));
  const names = new Set(run.stages.filter((stage) => stage.signals.includes(signal)).flatMap((stage) => stage.needs));
  for (const name of names) for (const earlier of byName.get(name).needs) names.add(earlier);
  return [...names].map((name) => byName.get(name));
}

async function stageResults(pipelinePath, stage) {
  const path = `${pipelinePath}/stages/${encodeURIComponent(stage.name)}`;
  const listed = (await get(path)).jobs.filter((job) => job.state === "done").slice(0, JOBS_SHOWN);
  const jobs = await Promise.all(listed.map((job) => get(`${path}/jobs/${encodeURIComponent(job.id)}`)));
  const withResult = jobs.filter((job) => job.result !== null);
  if (!withResult.length) return null;
  return h(
    "section",
    { class: "stage-results" },
    h("h3", null, `Results of ${stage.name}`),
    withResult.map((job) => [stage.done > 1 && h("small", null, job.args), jsonText(job.result)]),
    stage.done > jobs.length && notShown(plural(stage.done - jobs.length, "more job")),
  );
}

const notShown = (what) => h("p", { class: "quiet" }, `The page of the pipeline has the results of ${what}.`);
