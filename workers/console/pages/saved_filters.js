// Searches that are kept by name, in this browser.

import { formValues, h } from "./dom.js";
import { link } from "./components.js";

const STORAGE_KEY = "coord-filters";

const read = () => new Map(JSON.parse(localStorage.getItem(STORAGE_KEY) ?? "[]"));

/** Links to the saved searches, and a form to save the present one. */
export function savedFilters(query, draw) {
  const own = new URLSearchParams([...query].filter(([name, value]) => value && name !== "after")).toString();
  const change = (edit) => {
    const saved = read();
    edit(saved);
    localStorage.setItem(STORAGE_KEY, JSON.stringify([...saved]));
    draw();
  };
  const save = (event) => {
    event.preventDefault();
    change((saved) => saved.set(formValues(event.currentTarget).title.trim(), own));
  };
  const saved = read();
  if (!own && !saved.size) return null;
  return h(
    "div",
    { class: "acts saved" },
    [...saved].map(([name, search]) =>
      h(
        "span",
        null,
        link(`/jobs?${search}`, name),
        h(
          "button",
          {
            type: "button",
            class: "plain",
            "aria-label": `Delete saved search ${name}`,
            onclick: () => change((all) => all.delete(name)),
          },
          "×",
        ),
      ),
    ),
    own && ![...saved.values()].includes(own)
      ? h(
          "details",
          null,
          h("summary", null, "Save this search"),
          h(
            "form",
            { class: "acts", onsubmit: save },
            h("input", {
              name: "title",
              required: true,
              pattern: ".*\\S.*",
              "aria-label": "Name of the search",
              placeholder: "name",
              "data-own": true,
            }),
            h("button", null, "Save"),
          ),
        )
      : null,
  );
}
