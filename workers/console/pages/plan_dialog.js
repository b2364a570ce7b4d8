// The dialog for every change: it shows the server's plan, and confirms exactly that plan.

import { ApiError, isAllowed, withoutEffect } from "./api.js";
import {
  beforeAndAfter,
  change,
  dangerClass,
  errorText,
  isSecondClick,
  keepFocus,
  notify,
  PAGE_OPENED,
  reminder,
  subjectOf,
} from "./components.js";
import { h, morph } from "./dom.js";
import { plural, sentence } from "./format.js";

const CHANGED = "Something has changed, and nothing was done.";
const PAGED = /^\/api\/v1\/(bulk\/jobs|errors)\//;
const TITLE_CHARS_MAX = 200;

/**
 * @typedef {object} PlanOptions
 * @property {() => any} [fields] makes inputs below the plan. The values of named ones are added to the body.
 * @property {(plan: any) => any} [details] shows more of a plan; it may be async, and may contain named inputs
 * @property {boolean} [isForm] whether Enter in a field confirms; not while `[data-irreversible]` is ticked
 * @property {string} [subject] what the messages name; by default, what the path or the ids name
 * @property {string | ((response: any, plan: any) => unknown)} [done] the message, or a function that reports
 * @property {(path: string, body: any) => Promise<any>} [send] replaces `post`, for example to show progress
 */

/** A button that calls `confirmPlan`; null if the user may not make the change.
 *
 * `queue` is that of a job, on which the user's rights can depend. `rights` is a path that needs the same rights.
 * @param {object | (() => object)} [body]
 * @param {PlanOptions & {style?: string, onDone?: (response: any) => unknown, queue?: string, rights?: string}} [options] */
export function planButton(label, path, body = {}, options = {}) {
  const { style = "", onDone, queue, rights = path } = options;
  if (!isAllowed(rights, queue)) return null;
  const onclick = async (event) => {
    if (isSecondClick(event)) return;
    const pressed = event.currentTarget;
    pressed.busy = pressed.disabled = true;
    const response = await confirmPlan(label, path, typeof body === "function" ? body() : body, options);
    pressed.busy = pressed.disabled = false; // the next update may change this button into another one
    if (response) await onDone?.(response);
    keepFocus(pressed);
  };
  return h("button", { type: "button", class: `${style} ${dangerClass(label)}`.trim(), onclick }, label);
}

/** Show the plan of a change, make the change if the user confirms it, and report the result. Never throws.
 *
 * The console finishes a change of many jobs by itself. Its last state is reported, unless the page is closed.
 * @param {PlanOptions} [options]
 * @returns {Promise<any>} the response; null if the user declined or the change failed */
export async function confirmPlan(label, path, body = {}, options = {}) {
  const subject = options.subject ?? subjectOf(path, body);
  const send = options.send ?? ((to, content) => change(subject, to, content));
  const confirm = (plan, content) => {
    const background = PAGED.test(path) && { background: titleOf(plan), counted: plan.details?.count ?? 0 };
    return send(`${path}?${new URLSearchParams({ expect: plan.token, ...background })}`, content);
  };
  try {
    const preview = (content) => send(`${path}?preview=true`, content).catch(withoutEffect);
    const confirmed = await askUntilDone(label, body, preview, confirm, options);
    if (!confirmed) return null;
    let { response } = confirmed;
    if (response.after) {
      const { followAction } = await import("./bulk_progress.js");
      const last = await followAction(confirmed.plan.token, titleOf(confirmed.plan), response);
      if (last.error) throw new ApiError(`${plural(last.done, "job")} done, then ${last.error}`, 0, "partly done");
      const refused = Array(last.refused).fill({ error: last.refusal });
      response = { ...last, refused, warnings: last.warning ? [last.warning] : [] };
    }
    if (typeof options.done === "function") options.done(response, confirmed.plan);
    else report(label, subject, response, options.done);
    return response;
  } catch (error) {
    notify(errorText(error, subject), "bad");
    return null;
  }
}

/** The title of a bulk action. It has the plan's filters, so that an unfinished action can be repeated later. */
function titleOf({ question, rows }) {
  const filters = rows.filter(({ before }) => before === null).map(({ label, after }) => `${label}: ${after}`);
  const title = question.replace(/\?$/, "") + (filters.length ? ` (${filters.join("; ")})` : "");
  return [...title].slice(0, TITLE_CHARS_MAX).join("");
}

function report(label, subject, { done = 0, refused = [], warnings = [], spared = 0 }, text) {
  if (refused.length) {
    const outcome = done ? `${plural(done, "job")} done, ${refused.length} rejected` : `Not done for ${subject}`;
    notify(`${outcome}: ${refused[0].error}`, "bad");
  } else if (warnings.length) notify(`${label}: done for ${subject}, but ${warnings[0]}`, "bad");
  else if (spared) notify(`${label}: done for ${subject}, but ${plural(spared, "spared job")} can still run`, "bad");
  else notify(text ?? `${label}: done for ${subject}`);
}

/** The parts of a plan that every dialog shows. */
const planParts = ({ rows, effects, notes, warnings, refusal }) =>
  refusal
    ? h("p", { class: "bad", "data-no-effect": true }, sentence(refusal))
    : [
        beforeAndAfter(
          rows.map(({ label, before, after }) => (before === null ? [label, after] : [label, before, after])),
          ...effects,
        ),
        notes.map((note) => h("p", null, note)),
        warnings.map((warning) => h("p", { class: "bad" }, sentence(warning))),
      ];

const inputsOf = (box) => [...box.querySelectorAll("input, select, textarea")];

/** The values of the named inputs, where a checkbox is true or false. */
const answersOf = (box) =>
  Object.fromEntries(
    inputsOf(box)
      .filter((field) => field.name && (field.type !== "radio" || field.checked))
      .map((field) => [field.name, field.type === "checkbox" ? field.checked : field.value]),
  );

/** Redraw a part of the dialog, and keep what the user has entered there, and the focus. */
function keepingAnswers(part, redraw) {
  const identify = ({ name, type, value }) => (type === "radio" ? `${name}=${value}` : name);
  const editable = () => inputsOf(part).filter(({ name, type }) => name && type !== "hidden");
  const before = new Map(
    editable().map((field) => [identify(field), [field.value, field.checked, field === document.activeElement]]),
  );
  redraw();
  for (const field of editable().filter((each) => before.has(identify(each)))) {
    const [value, checked, hasFocus] = before.get(identify(field));
    Object.assign(field, { checked }, field.value !== value && { value });
    if (hasFocus) field.focus();
  }
}

/** Keep the dialog open until the user declines (null), or a confirmation succeeds ({plan, content, response}). */
async function askUntilDone(label, body, preview, confirm, { fields = null, details = null, isForm = false }) {
  const question = h("p");
  const problem = h("p", { class: "bad", role: "alert" });
  const shown = h("div", { class: "plan" });
  const backButton = h("button", { type: "button", autofocus: true }, "Go back");
  const confirmButton = h("button", { type: "button", class: `strong ${dangerClass(label)}` }, label);
  const box = h(
    "dialog",
    null,
    question,
    problem,
    shown,
    h("div", { class: "plan fields" }, fields?.()),
    reminder(),
    h("div", { class: "acts" }, backButton, confirmButton),
  );
  const content = () => ({ ...body, ...answersOf(box) });
  let plan = null;
  let latest = 0;
  let isSending = false;

  async function show(planned) {
    const turn = ++latest;
    const fresh = await planned;
    const parts = h("div", null, planParts(fresh), await details?.(fresh));
    if (turn !== latest) return; // a field has changed again
    keepingAnswers(shown, () => morph(shown, parts));
    plan = fresh;
    question.textContent = plan.question || `${label}?`;
    box.setAttribute("aria-label", question.textContent);
  }

  const address = location.href;
  await show(preview(content()));
  if (location.href !== address) return null;
  return new Promise((resolve, reject) => {
    const close = () => {
      removeEventListener(PAGE_OPENED, closeIfLeft);
      box.close();
      box.remove();
    };
    // Above another page, the dialog would seem to be about what that page shows.
    const closeIfLeft = () => {
      if (location.href === address) return;
      close();
      if (!isSending) resolve(null);
    };
    addEventListener(PAGE_OPENED, closeIfLeft);
    backButton.onclick = box.oncancel = (event) => {
      event.preventDefault();
      if (isSecondClick(event) || isSending) return;
      close();
      resolve(null);
    };
    confirmButton.onclick = async (event) => {
      if (isSecondClick(event) || isSending || !inputsOf(box).every((field) => field.reportValidity())) return;
      const confirmed = { plan, content: content() };
      isSending = true;
      box.ariaBusy = "true";
      try {
        const response = await confirm(plan, confirmed.content);
        close();
        resolve({ ...confirmed, response });
      } catch (error) {
        if (!box.isConnected) reject(error);
        else if (error.plan) {
          problem.textContent = error.plan.refusal ? CHANGED : `${CHANGED} Check the new plan before you confirm it.`;
          await show(error.plan).catch((failure) => (problem.textContent = failure.message));
          backButton.focus();
          box.scrollTop = 0;
        } else if (error.status === 422 && inputsOf(box).length) problem.textContent = error.message;
        else {
          close();
          reject(error);
        }
      } finally {
        isSending = false;
        box.ariaBusy = null;
      }
    };
    // A choice may change the plan. Free text, such as a reason, is only recorded.
    box.onchange = ({ target }) => {
      if (!target.name || ["text", "textarea"].includes(target.type)) return;
      problem.textContent = "";
      show(preview(content())).catch((error) => (problem.textContent = error.message));
    };
    const takesEnter = () => isForm && !box.querySelector("[data-no-effect], [data-irreversible]:checked");
    box.onkeydown = (event) => {
      if (event.key !== "Enter" || event.isComposing) return;
      const isInField = event.target.matches("input");
      // A key that is still held from opening the dialog must not also confirm it.
      if (event.repeat || isInField) event.preventDefault();
      if (isInField && !event.repeat && takesEnter()) confirmButton.click();
    };
    document.body.append(box);
    box.showModal();
    if (takesEnter()) (box.querySelector("[required]") ?? confirmButton).focus();
    box.scrollTop = 0; // the focus is on a button at its end
  });
}
