// The leases of the cluster.

import { get } from "./api.js";
import { h } from "./dom.js";
import { emptyText, link, pageHeader, table } from "./components.js";
import { keyLink, leaseLink, pager, timeLeft } from "./coordination.js";
import { formatDuration, plural, withQuery } from "./format.js";

export const hasSamples = true;
export const title = () => "Leases";
export const load = ({ query }) => get(withQuery("/api/v1/leases", { after: query.get("after") }));

const COLUMNS = [
  ["lease", (lease) => leaseLink(lease.id), "short"],
  ["time to live", (lease) => formatDuration(lease.granted_ms), "short"],
  ["expires in", timeLeft, "short"],
  ["keys", firstKeys, "long"],
];

/** @param {Loaded<typeof load>} data */
export const view = ({ leases, count, after }, route) => [
  pageHeader("Leases"),
  leases.length
    ? table(`${plural(count, "lease")} in total`, COLUMNS, leases, (lease) => lease.id)
    : emptyText("There are no leases. A lease appears when a worker, a lock or other code opens a session."),
  pager(route, after),
];

function firstKeys({ id, keys, count }) {
  if (count === null) return link(`/leases/${id}`, "Show keys");
  return [
    keys.map((key) => h("div", null, keyLink(key))),
    count > keys.length && h("small", null, `${plural(count, "key")} in total`),
  ];
}
