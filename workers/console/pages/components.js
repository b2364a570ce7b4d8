// Elements that several pages use.

import { isAllowed, post, withoutEffect } from "./api.js";
import { h } from "./dom.js";
import { formatElapsed, formatNumber, formatRelative, formatTime, plural } from "./format.js";
import { icon } from "./icons.js";
import { displayJson } from "./json.js";

const SLOW_MS = 3_000; // a change without an answer is reported after this time

const DESTRUCTIVE = /^(Cancel|Delete|Drop|Redo|Reject|Remove|Stop|Skip job|Skip cleanup)\b/;
let remindOf = () => "";

/** The class that makes a button red if its label names an action that deletes or stops something. */
export const dangerClass = (label) => (DESTRUCTIVE.test(label) ? "danger" : "");

/** Let every question end with the text that a function returns, such as a warning about an unsaved form. */
export const remindInQuestions = (textOf = () => "") => (remindOf = textOf);

/** The text of `remindInQuestions`, if there is one. */
export const reminder = () => remindOf() && h("p", { class: "bad" }, remindOf());

/** A link to a page of the console. */
export const link = (path, ...children) => h("a", { href: path }, ...children);

/** A state as it is shown to users. */
export const stateLabel = (state) =>
  ({ held: "running", shut: "closed", silent: "not responding", approval: "waiting for approval" })[state] ?? state;

/** The state of a pipeline's stage as it is shown to users. The API calls a running stage "open". */
export const stageState = (stage) => (stage.state === "open" ? "running" : stage.state);

/** A state as a coloured label. */
export const badge = (state) => h("span", { class: "badge", "data-state": state }, stateLabel(state));

/** A short text, such as a tag or a number, on a grey background. */
export const pill = (text) => h("span", { class: "count" }, text);

/** A time; the tooltip says how long ago it was. */
export function absoluteTime(unixMs, where) {
  if (!unixMs) return "";
  const at = { datetime: new Date(unixMs).toISOString(), title: formatRelative(unixMs) };
  return h("time", at, formatTime(unixMs, where));
}

/** How long ago a time was; the tooltip has the time. */
export function relativeTime(unixMs) {
  if (!unixMs) return "";
  const at = { datetime: new Date(unixMs).toISOString(), title: formatTime(unixMs) };
  return h("time", at, formatRelative(unixMs));
}

/** How long something has lasted; the tooltip has the time when it started. */
export function elapsedTime(unixMs) {
  if (!unixMs) return "";
  return h("time", { datetime: new Date(unixMs).toISOString(), title: formatTime(unixMs) }, formatElapsed(unixMs));
}

/** A table. Columns are [title, row => cell, class]. On a phone, each row is shown as a card.
 * @template Row
 * @param {([any, (row: NoInfer<Row>) => any, string?] | any[])[]} columns
 * @param {Row[]} rows
 * @param {(row: any) => any} [key] */
export function table(caption, columns, rows, key = (row) => row.name) {
  // With the roles, screen readers still recognise a table that is shown as cards.
  return h(
    "div",
    { class: "table" },
    h(
      "table",
      { role: "table" },
      h("caption", null, caption),
      h(
        "thead",
        { role: "rowgroup" },
        h(
          "tr",
          { role: "row" },
          columns.map(([title, , style]) =>
            h(
              "th",
              { scope: "col", role: "columnheader", class: style },
              title || h("span", { class: "hidden" }, "more"),
            ),
          ),
        ),
      ),
      h(
        "tbody",
        { role: "rowgroup" },
        rows.map((row) =>
          h(
            "tr",
            { role: "row", "data-key": key(row) },
            columns.map(([title, cell, style]) => {
              const shown = cell(row);
              const isZero = style === "number" && shown === "0"; // hidden on a phone
              return h(
                "td",
                {
                  role: "cell",
                  class: style,
                  "data-label": typeof title === "string" ? title : "",
                  "data-zero": isZero,
                },
                shown,
              );
            }),
          ),
        ),
      ),
    ),
  );
}

/** The heading of a page, with buttons beside it. */
export const pageHeader = (title, ...buttons) =>
  h("div", { class: "head" }, h("h1", null, title), h("div", { class: "acts" }, ...buttons));

export const section = (title, ...children) => h("section", null, h("h2", null, title), ...children);

/** A text in place of an empty list. */
export const emptyText = (...text) => h("p", { class: "empty" }, ...text);

/** One line of a list of problems. It opens to show `details`; `beside` has its links and its main action. */
export const foldedLine = (attributes, sign, title, beside, ...details) =>
  h(
    "li",
    attributes,
    h("details", null, h("summary", null, icon("right"), sign, title), h("div", { class: "opened" }, details)),
    h("div", { class: "acts" }, beside),
  );

/** Labelled values in a row, from [label, value]; those without a value are left out. */
export const facts = (...pairs) =>
  h(
    "dl",
    { class: "facts" },
    pairs
      .filter(([, value]) => value || value === 0)
      .map(([label, value]) => h("div", null, h("dt", null, label), h("dd", null, value))),
  );

/** Links to the variants of a page, from {title, path, isCurrent, count}; the count is optional. */
export const tabs = (label, items) =>
  h(
    "div",
    { class: "tabs", role: "navigation", "aria-label": label },
    items.map(({ title, path, isCurrent, count }) =>
      h("a", { href: path, "aria-current": isCurrent && "true" }, title, count != null && pill(formatNumber(count))),
    ),
  );

/** A value as indented JSON. */
export const jsonText = (value) => h("pre", { tabindex: 0 }, displayJson(value, 2) ?? "");

/** A button that sends a change and shows the result at the bottom of the page; null if the user may not.
 *
 * @param {string} label
 * @param {string} path
 * @param {object | (() => object)} [body] to which the named fields of the question are added
 * @param {object} [options]
 * @param {string} [options.question] to ask first
 * @param {any} [options.details] to show below the question, or a function that reads them when it is asked
 * @param {boolean} [options.isForm] whether Enter confirms the question; see `askInForm`
 * @param {string} [options.done] to show on success
 * @param {string} [options.subject] what the messages name; by default, what the path or the ids name
 * @param {string} [options.style]
 * @param {(response: any) => unknown} [options.onDone]
 * @param {string} [options.queue] of a job, on which the user's rights can depend
 * @param {string} [options.rights] a path that needs the same rights */
export function actionButton(
  label,
  path,
  body = {},
  { question, details, isForm = false, done, subject, style = "", onDone, queue, rights = path } = {},
) {
  if (!isAllowed(rights, queue)) return null;
  return h(
    "button",
    {
      type: "button",
      class: `${style} ${dangerClass(label)}`.trim(),
      onclick: async (event) => {
        if (isSecondClick(event)) return;
        const pressed = event.currentTarget;
        let content = typeof body === "function" ? body() : body; // the page goes on changing behind the question
        const about = subject ?? subjectOf(path, content);
        try {
          pressed.busy = pressed.disabled = true;
          if (question) {
            const shown =
              typeof details === "function" ? await Promise.resolve(details()).catch(withoutEffect) : details;
            const answers = await openDialog(question, label, shown, isForm);
            if (!answers) return;
            content = { ...content, ...answers };
          }
          let response = await change(about, path, content);
          const refused = [...(response.refused ?? [])];
          let count = response.done ?? 0;
          while (response.after) {
            // the next jobs that match
            notify(`${label}: ${plural(count, "job")} so far`);
            response = await change(about, path, { ...content, after: response.after });
            refused.push(...response.refused);
            count += response.done;
          }
          if (refused.length)
            notify(
              `${count ? `${plural(count, "job")} done, ${refused.length} rejected` : `Not done for ${about}`}: ${refused[0].error}`,
              "bad",
            );
          else if (response.warnings?.length) notify(`${label}: done for ${about}, but ${response.warnings[0]}`, "bad");
          else notify(done ?? `${label}: done for ${about}`);
          pressed.busy = pressed.disabled = false; // the next update may change this button into another one
          await onDone?.(response);
        } catch (error) {
          notify(errorText(error, about), "bad");
        } finally {
          pressed.busy = pressed.disabled = false;
          keepFocus(pressed);
        }
      },
    },
    label,
  );
}

/** What the first click has brought under the pointer must not take the second one of a double click. */
export const isSecondClick = (event) => event.detail > 1;

/** What a request changes, for messages. */
export function subjectOf(path, { ids = null }) {
  if (ids) return ids.length === 1 ? `job ${ids[0]}` : plural(ids.length, "job");
  if (path.includes("/bulk/")) return `the matching ${path.split("/bulk/")[1].split("/")[0]}`;
  const [group, name] = path.replace(/^\/api\/v1\//, "").split("/");
  return `${group.slice(0, -1)} ${decodeURIComponent(name)}`;
}

/** Like `post`, but says so if the answer takes long. */
export async function change(subject, path, body) {
  let message = null;
  const waiting = setTimeout(() => (message = notify(`No response yet for ${subject}…`, "waits")), SLOW_MS);
  try {
    return await post(path, body);
  } finally {
    clearTimeout(waiting);
    message?.remove();
  }
}

/** A button loses the focus while it is disabled, or when it goes; give it back, or to the page. */
export function keepFocus(pressed) {
  if (document.activeElement === document.body)
    (pressed.isConnected ? pressed : document.getElementById("main")).focus({ preventScroll: true });
}

/** Why a request failed, and whether it may have had an effect. */
export function errorText({ outcome, message }, subject = "") {
  const about = subject && ` for ${subject}`;
  if (outcome === "maybe done")
    return `Outcome unknown${about}. Check whether the change was made before you try again: ${message}`;
  return `${outcome === "partly done" ? "Partly" : "Not"} done${about}: ${message}`;
}

/** What a change does, for its question: a table of before and after, and what will be sent or repeated.
 *
 * @param {any[][]} rows each [label, before, after], or [label, value] for what is new or stays; false is left out
 * @param {...any} effects sentences */
export function beforeAndAfter(rows, ...effects) {
  const shown = rows.filter(Boolean);
  const hasBefore = shown.some((row) => row.length > 2);
  const titles = [h("span", { class: "hidden" }, "What"), "Before", "After"];
  const line = ([label, ...values]) =>
    h(
      "tr",
      null,
      h("th", { scope: "row" }, label),
      values.length > 1 && h("td", null, values[0]),
      h("td", { class: "after", colspan: hasBefore && values.length === 1 && 2 }, values.at(-1)),
    );
  const heads = titles.map((title) => h("th", { scope: "col" }, title));
  return [
    shown.length > 0 &&
      h(
        "table",
        { class: "comparison" },
        hasBefore && h("thead", null, h("tr", null, heads)),
        h("tbody", null, shown.map(line)),
      ),
    effects.filter(Boolean).map((effect) => h("p", { class: "effect" }, effect)),
  ];
}

/** Ask a question, with `details` below it, which begin with `beforeAndAfter`.
 * If one of them has the attribute `data-no-effect`, the question can only be declined.
 * Enter confirms it only on its button, which does not start with the focus.
 *
 * @returns {Promise<Record<string, any> | null>} null if the user declines; otherwise the named fields among the
 * details, where a checkbox is true or false */
export const askToConfirm = (question, label, ...details) => openDialog(question, label, details, false);

/** Like `askToConfirm`, but Enter confirms it. Only for changes that can be undone, and send nothing immediately.
 * While a checkbox with the attribute `data-irreversible` is ticked, it behaves like `askToConfirm`. */
export const askInForm = (question, label, ...details) => openDialog(question, label, details, true);

function openDialog(question, label, details, isForm) {
  return new Promise((resolve) => {
    const end = (isAgreed) => (event) => {
      if (isSecondClick(event)) return;
      const fields = [...box.querySelectorAll("input, select, textarea")];
      if (isAgreed && !fields.every((field) => field.reportValidity())) return;
      const answers = fields
        .filter((field) => field.name && (field.type !== "radio" || field.checked))
        .map((field) => [field.name, field.type === "checkbox" ? field.checked : field.value]);
      box.close();
      box.remove();
      resolve(isAgreed ? Object.fromEntries(answers) : null);
    };
    const confirmButton = h(
      "button",
      { type: "button", class: `strong ${dangerClass(label)}`, onclick: end(true) },
      label,
    );
    const box = h(
      "dialog",
      { "aria-label": question },
      h("p", null, question),
      details,
      reminder(),
      h(
        "div",
        { class: "acts" },
        h("button", { type: "button", onclick: end(false), autofocus: true }, "Go back"),
        confirmButton,
      ),
    );
    const takesEnter = () => isForm && !box.querySelector("[data-no-effect], [data-irreversible]:checked");
    box.oncancel = end(false);
    box.onkeydown = (event) => {
      if (event.key !== "Enter" || event.isComposing) return;
      const isInField = event.target.matches("input");
      // A key that is still held from opening the dialog must not also confirm it.
      if (event.repeat || isInField) event.preventDefault();
      if (isInField && !event.repeat && takesEnter()) confirmButton.click();
    };
    document.body.append(box);
    box.showModal();
    if (isForm) (box.querySelector("[required]") ?? (takesEnter() ? confirmButton : null))?.focus();
    box.scrollTop = 0; // the focus is on a button at its end
  });
}

/** Show a message at the bottom of the page. Errors stay until they are closed. */
export function notify(text, style = "good") {
  const close = () => message.remove();
  const message = h(
    "p",
    { class: style },
    text,
    h("button", { type: "button", class: "plain", "aria-label": "Close", onclick: close }, "×"),
  );
  document.getElementById("message").replaceChildren(message);
  if (style === "good") setTimeout(close, 6000);
  return message;
}

/** The progress that a job has reported. */
export function progressText(progress) {
  if (!progress) return "";
  const { done, total, message } = progress;
  if (message && !done && !total) return message;
  const bar = total ? h("progress", { value: done, max: total, "aria-hidden": "true" }) : null;
  return [bar, total ? ` ${formatNumber(done)} of ${formatNumber(total)} ` : `${formatNumber(done)} `, message];
}
