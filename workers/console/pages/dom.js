// Creates elements, and updates a page without losing focus or typed text.
// User data only becomes text nodes and attributes, never markup.

import { BASE_PATH } from "./api.js";

const SVG = "http://www.w3.org/2000/svg";
const SVG_NAMES = new Set(["svg", "g", "path", "rect", "text", "line", "circle", "title:svg"]);
const HANDLERS = [
  "onclick",
  "onchange",
  "oninput",
  "onsubmit",
  "onkeydown",
  "ontoggle",
  "onblur",
  "onpointermove",
  "onpointerleave",
];

/** Create an element. Properties that start with "on" are event handlers; null and false are ignored.
 *
 * `style` is an object of CSS properties, because the content security policy forbids the attribute. */
export function h(name, properties, ...children) {
  const element = SVG_NAMES.has(name)
    ? document.createElementNS(SVG, name.split(":")[0])
    : document.createElement(name);
  for (const [key, value] of Object.entries(properties ?? {})) {
    if (value == null || value === false) continue;
    if (key.startsWith("on")) element[key] = value;
    else if (key === "style")
      for (const [property, to] of Object.entries(value)) element.style.setProperty(property, to);
    else if (key === "href" && value.startsWith("/")) element.setAttribute(key, BASE_PATH + value);
    else element.setAttribute(key, value === true ? "" : String(value));
  }
  const shown = children.flat(9).filter((each) => each != null && each !== false && each !== "");
  element.append(...shown.map((each) => (each instanceof Node ? each : String(each))));
  return element;
}

/** The values of a form by the names of its fields.
 * @returns {Record<string, string>} */
export function formValues(form) {
  return Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value)]));
}

/** Change the children of `old` to those of `fresh`, and keep existing elements where possible.
 *
 * `data-key` identifies the elements of a list. Fields with `data-own` keep what the user typed or ticked.
 * A `details` element stays as the user left it, but opens when it gets `data-opens`. */
export function morph(old, fresh) {
  const wanted = isAimedAt(old) ? inOldOrder(old, fresh) : [...fresh.childNodes];
  wanted.forEach((next, at) => {
    let now = old.childNodes[at];
    const key = next.dataset?.key;
    if (key && now?.dataset?.key !== key) {
      const elsewhere = [...old.childNodes].slice(at).find((each) => each.dataset?.key === key);
      if (elsewhere) {
        old.insertBefore(elsewhere, now);
        now = elsewhere;
      } else {
        old.insertBefore(next, now ?? null);
        return;
      }
    }
    if (now === next) return;
    if (!now) old.append(next);
    else if (!isSameElement(now, next)) now.replaceWith(next);
    else if (next.nodeType === Node.TEXT_NODE) {
      if (now.data !== next.data) now.data = next.data;
    } else update(now, next);
  });
  while (old.childNodes.length > wanted.length) old.lastChild.remove();
}

const AIM_MS = 3_000; // for so long after it has moved, the pointer counts as aiming
let movedAt = 0;
for (const type of ["pointermove", "pointerdown"]) addEventListener(type, () => (movedAt = Date.now()), true);

/** Whether the pointer is on its way to something in a list, or rests on one of its controls. */
const isAimedAt = (list) =>
  list.matches("tbody:hover, ul:hover, ol:hover, .gates:hover") &&
  (Date.now() - movedAt < AIM_MS || list.querySelector(":is(button, input):hover"));

/** The fresh rows in the places of the old ones: new rows come last, and one that is gone is struck out. */
function inOldOrder(old, fresh) {
  const [before, rows] = [[...old.childNodes], [...fresh.childNodes]];
  if (![...before, ...rows].every((row) => row.dataset?.key)) return rows;
  const byKey = new Map(rows.map((row) => [row.dataset.key, row]));
  const kept = before.map((row) => {
    if (byKey.has(row.dataset.key)) return byKey.get(row.dataset.key);
    row.dataset.gone = "";
    for (const control of row.querySelectorAll("button, input")) control.disabled = true;
    return row;
  });
  const held = [...new Set([...kept, ...rows])];
  if (held.some((row, at) => row !== rows[at])) old.dataset.held = ""; // to be drawn again
  return held;
}

function hasSelectedText(element) {
  const selection = getSelection();
  return !selection.isCollapsed && [selection.anchorNode, selection.focusNode].some((end) => element.contains(end));
}

function isSameElement(now, next) {
  return now.nodeName === next.nodeName && now.dataset?.key === next.dataset?.key;
}

function update(now, next) {
  if (now.busy) return; // a button whose request is running, or a chart that is being read
  if (now.matches(".tail") && hasSelectedText(now)) return; // a log that goes on would move away under it
  if ("opens" in next.dataset && !("opens" in now.dataset)) now.open = true;
  for (const { name } of [...now.attributes]) {
    if (!next.hasAttribute(name) && name !== "open") now.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (now.getAttribute(name) === value || name === "open") continue;
    if (name === "style") now.style.cssText = value;
    else now.setAttribute(name, value);
  }
  for (const name of HANDLERS) now[name] = next[name];
  if ("checked" in now && !("own" in now.dataset)) now.checked = next.checked;
  if (now.nodeName === "TEXTAREA" && "own" in now.dataset) return;
  morph(now, next);
  if ("value" in now && !("own" in now.dataset) && now !== document.activeElement) {
    if (now.value !== next.value) now.value = next.value;
  }
}
