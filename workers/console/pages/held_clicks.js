// Makes a click wait for a search that was typed but is not shown yet, so that it never acts on the previous list.

import { isSecondClick, notify } from "./components.js";

const SEARCH = "form[role=search]";
let held = null; // {control, label}

/** `isOutdated` tells whether the page still shows the result of an earlier address. */
export function holdEarlyClicks(main, isOutdated) {
  const hold = (event) => {
    const control = event.target.closest("button, input[type=checkbox]");
    if (!control || control.closest(SEARCH) || !main.querySelector(SEARCH)) return;
    if (!isOutdated())
      for (const field of main.querySelectorAll(`${SEARCH} input`))
        if (["text", "search"].includes(field.type) && field.value !== field.defaultValue) field.form.requestSubmit();
    if (!isOutdated()) return;
    event.preventDefault();
    event.stopPropagation();
    if (!isSecondClick(event)) held = { control, label: labelOf(control) };
  };
  main.addEventListener("click", hold, true);
}

/** A number in a label follows the list, as in "Select all 40". */
const labelOf = (control) => (control.ariaLabel ?? control.textContent).replace(/ [\d,]+$/, "");

/** Repeat the click on the new list, if that still has its control. */
export function releaseClick() {
  if (!held) return;
  const { control, label } = held;
  held = null;
  if (control.isConnected && !control.disabled && labelOf(control) === label) control.click();
  else notify("The list has changed with your search, so nothing was done. Check it, and try again.", "waits");
}

export const dropClick = () => (held = null);
