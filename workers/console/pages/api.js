// Requests to the console's JSON API.

import { parseJson, toJson } from "./json.js";

/** A failed request. `outcome` is "not done", or "maybe done" if it may have had an effect. */
export class ApiError extends Error {
  constructor(message, status, outcome) {
    super(message);
    this.status = status;
    this.outcome = outcome;
  }
}

/** The path under which the console is served, such as "/coord"; "" at the root. */
export const BASE_PATH = new URL("../..", import.meta.url).pathname.slice(0, -1);

const RIGHTS_MS = 30_000; // how long the user's rights are used before they are read again

let session = null;
let rights = { readAt: 0, allowed: {} };

/** Return the user, and the token that changes need. */
export function getSession() {
  session ??= get("/api/session").catch((error) => {
    session = null;
    throw error;
  });
  return session;
}

/** Read the user and the rights again when they are next needed. */
export function clearSession() {
  session = null;
  rights = { readAt: 0, allowed: {} };
}

/** Read what the user may do, unless that was done recently. While it is unknown, everything is offered. */
export async function loadRights() {
  if (Date.now() - rights.readAt < RIGHTS_MS) return;
  const before = rights,
    readAt = Date.now();
  const allowed = await readRights().catch(() => null);
  if (allowed && rights === before) rights = { readAt, allowed }; // otherwise the user has changed
}

/** Without a log-in, everything is allowed. */
const readRights = async () => ((await getSession()).logged_in ? get("/api/rights") : {});

/** Whether the user may send a change to a path. For jobs this can depend on the queue. */
export function isAllowed(path, queue = null) {
  const [, , group, ...rest] = path.split("/");
  const allowed = rights.allowed[`${group}/${rest.at(-1)}`] ?? rights.allowed[group] ?? true;
  if (!Array.isArray(allowed)) return allowed;
  const wanted = queue ?? (["queues", "schedules"].includes(group) && rest.length ? decodeURIComponent(rest[0]) : null);
  const covers = (name) => (name.endsWith("*") ? wanted.startsWith(name.slice(0, -1)) : wanted === name);
  return wanted ? allowed.some(covers) : allowed.length > 0;
}

/** Send a GET request and return the JSON response. Throws ApiError. */
export async function get(path) {
  return read(await request(path, {}));
}

/** Send a change and return the JSON response. Throws ApiError. */
export async function post(path, body = {}) {
  const response = await send(path, body);
  if (response.status !== 403) return read(response);
  session = null; // the console may have been restarted, and then has another token
  rights.readAt = 0; // or the rights have changed
  return read(await send(path, body));
}

/** Open a stream of server-sent events. */
export const events = (path) => new EventSource(BASE_PATH + path);

async function send(path, body) {
  const { token } = await getSession();
  const headers = { "content-type": "application/json", "x-coord-token": token };
  return request(path, { method: "POST", headers, body: toJson(body) });
}

async function request(path, options) {
  try {
    return await fetch(BASE_PATH + path, options);
  } catch {
    throw new ApiError("The console does not answer.", 0, "maybe done");
  }
}

async function read(response) {
  const found = await response
    .text()
    .then(parseJson)
    .catch(() => ({ error: `The console answered with status ${response.status}.` }));
  if (!response.ok) throw new ApiError(found.error, response.status, found.outcome);
  return found;
}
