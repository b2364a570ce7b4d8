// What the pages of keys, leases, locks and the other recipes share.

/// <reference lib="es2024" />

import { get } from "./api.js";
import { formValues, h } from "./dom.js";
import { link } from "./components.js";
import { formatDuration, formatNumber, withQuery } from "./format.js";

const NOT_SHOWN = { hidden: "(hidden)", binary: "(binary)", large: "(large)", internal: "(job data)" };

/** Like `get`, with those parameters that have a value.
 * @template {string} Path
 * @param {Path} path
 * @returns {Promise<Answer<Path>>} */
export const getWith = (path, parameters) => get(withQuery(path, parameters));

export const keyLink = (key, ...label) =>
  link(withQuery("/keys", { key }), label.length ? label : h("code", null, key));
export const folderLink = (prefix, ...label) => link(withQuery("/keys", { prefix }), label);

export const leaseLink = (id) => id && link(`/leases/${id}`, h("code", null, id));

/** A value, or why there is none to see. */
export const valueText = ({ form, value }) =>
  value ? h("code", null, value) : h("span", { class: "quiet" }, NOT_SHOWN[form] ?? "(empty)");

export const timeLeft = (lease) => [
  h("progress", { value: lease.remaining_ms, max: lease.granted_ms, "aria-hidden": "true" }),
  ` ${formatDuration(lease.remaining_ms)}`,
];

export const partialNote = (data) =>
  data.is_partial && h("p", { class: "quiet" }, "You see only the keys that your roles may read.");

/** The field for the parameter `prefix` of a page. */
export function prefixForm({ part, query }, go, placeholder) {
  const prefix = query.get("prefix") ?? "";
  const submit = (event) => {
    event.preventDefault();
    go(withQuery(`/${part}`, formValues(event.currentTarget)));
  };
  return h(
    "form",
    { class: "acts", role: "search", onsubmit: submit, "data-key": `prefix ${prefix}` },
    h("input", {
      type: "search",
      name: "prefix",
      value: prefix,
      placeholder,
      "aria-label": "Key prefix",
      "data-own": true,
    }),
    h("button", null, "Show"),
  );
}

/** The filters of a list: a text for the parameter `search`, and a menu for each [parameter, label, options]. */
export function searchForm({ part, query }, go, placeholder, ...menus) {
  const show = (form) => go(withQuery(`/${part}`, { prefix: query.get("prefix"), ...formValues(form) }));
  const onsubmit = (event) => {
    event.preventDefault();
    show(event.currentTarget);
  };
  const menu = ([name, label, options]) =>
    h(
      "label",
      null,
      label,
      h(
        "select",
        { name, onchange: (event) => show(event.currentTarget.form) },
        [["", "All"], ...options].map(([value, text]) =>
          h("option", { value, selected: value === (query.get(name) ?? "") }, text),
        ),
      ),
    );
  const search = query.get("search") ?? "";
  return h(
    "form",
    { class: "filters", role: "search", "aria-label": "Filter", onsubmit, "data-key": `search ${search}` },
    h(
      "label",
      { class: "wide" },
      "Filter",
      h("input", { type: "search", name: "search", value: search, placeholder, "data-own": true }),
    ),
    menus.map(menu),
    h("button", null, "Filter"),
  );
}

/** The column for a count. With `isProblem`, any count above zero is highlighted. */
export const countColumn = (name, isProblem = false) => [
  name,
  (row) => (isProblem && row[name] ? h("strong", { class: "bad" }, formatNumber(row[name])) : formatNumber(row[name])),
  "number",
];

/** Links to the first and the next page. */
export function pager({ part, name, query }, next, [firstLabel, nextLabel] = ["First page", "Next page"]) {
  const path = name ? `/${part}/${name}` : `/${part}`;
  const to = (after, label) =>
    h(
      "a",
      {
        class: "button",
        onclick: () => scrollTo(0, 0),
        href: withQuery(path, { ...Object.fromEntries(query), after }),
      },
      label,
    );
  return h("div", { class: "acts" }, query.has("after") && to("", firstLabel), next && to(next, nextLabel));
}
