// What the list of schedules and the list of a day share: filters in the URL, pages, and the text of a push.

import { link } from "./components.js";
import { formValues, h } from "./dom.js";

/** The path of the first page with some parameters changed; empty ones are left out. */
export function pathWith(query, changes) {
  const all = { ...Object.fromEntries(query), after: "", ...changes };
  return `/schedules?${new URLSearchParams(Object.entries(all).filter(([, value]) => value))}`;
}

/** A search field and further fields, each of which takes effect when it is changed. */
export function filterForm(query, go, ...fields) {
  const search = query.get("search") ?? "";
  const onsubmit = (event) => {
    event.preventDefault();
    go(pathWith(query, formValues(event.currentTarget)));
  };
  const onchange = (event) => {
    // A date also changes with each digit of its year.
    if (event.target.name !== "search" && event.target.checkValidity()) onsubmit(event);
  };
  return h(
    "form",
    { class: "filters", role: "search", onsubmit, onchange, "data-key": `search ${search}` },
    h(
      "label",
      { class: "wide" },
      "Text, title, name, tag or function",
      h("input", { type: "search", name: "search", value: search, "data-own": true }),
    ),
    h("button", null, "Search"),
    fields,
  );
}

/** A labelled list of choices, from {value: text}. */
export function choice(label, name, choices, chosen, properties = {}) {
  const option = ([value, text]) => h("option", { value, selected: value === (chosen ?? "") }, text);
  return h("label", null, label, h("select", { name, ...properties }, Object.entries(choices).map(option)));
}

export const pageLinks = (query, after, kept = {}) =>
  h(
    "div",
    { class: "acts" },
    query.get("after") && link(pathWith(query, kept), "← First page"),
    after && link(pathWith(query, { ...kept, after }), "Next page →"),
  );

/** The tags of a schedule; each searches for itself, in the list that `query` describes. */
export const tagLinks = (tags, query = new URLSearchParams()) =>
  tags.length > 0 &&
  h(
    "span",
    { class: "tags" },
    tags.map((tag) => h("a", { class: "count", href: pathWith(query, { search: tag }) }, h("bdi", null, tag))),
  );

/** The text of a push, with its other arguments below it. */
export function messageOf({ text, details }) {
  const others = Object.entries(details).filter(([, value]) => value);
  return [h("bdi", null, text), h("small", null, others.map((each) => each.join(": ")).join(" · "))];
}
