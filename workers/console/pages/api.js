// Requests to the console's JSON API. The types of the responses are in .ci/console/api.d.ts.

import { parseJson, toJson } from "./json.js";

/** A failed request. `outcome` is "not done", or "maybe done" if it may have had an effect.
 * If a confirmed plan was stale, `plan` is the new one. */
export class ApiError extends Error {
  constructor(message, status, outcome, code = "", plan = null) {
    super(message);
    this.status = status;
    this.outcome = outcome;
    this.code = code;
    this.plan = plan;
  }
}

/** The path under which the console is served, such as "/coord"; "" at the root. */
export const BASE_PATH = new URL("../..", import.meta.url).pathname.slice(0, -1);

const ANSWER_MS = 45_000; // longer than the console waits for the cluster, so that it can say why
const OWN_HEADER = "x-coord-console"; // on every answer of the console
const RIGHTS_MS = 30_000; // how long the user's rights are used before they are read again

let session = null;
let rights = { readAt: 0, allowed: {} };

/** Return the user, and the token that changes need. */
export function getSession() {
  session ??= request("/api/session", {}, ANSWER_MS).catch((error) => {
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
const readRights = async () => ((await getSession()).logged_in ? get("/api/v1/rights") : {});

/** Whether the user may send a change to a path. For jobs this can depend on the queue. */
export function isAllowed(path, queue = null) {
  const [group, ...rest] = path
    .replace(/^\/api\/v1\/(bulk\/)?/, "")
    .replace(/signals$/, "signal")
    .split("/");
  const allowed = rights.allowed[`${group}/${rest.at(-1)}`] ?? rights.allowed[group] ?? true;
  if (!Array.isArray(allowed)) return allowed;
  const wanted = queue ?? (["queues", "schedules"].includes(group) && rest.length ? decodeURIComponent(rest[0]) : null);
  const covers = (name) => (name.endsWith("*") ? wanted.startsWith(name.slice(0, -1)) : wanted === name);
  return wanted ? allowed.some(covers) : allowed.length > 0;
}

/** The names and patterns to which the user's changes of a kind are restricted; none if they are not. */
export const allowedNames = (group) => (Array.isArray(rights.allowed[group]) ? rights.allowed[group] : []);

/** Send a GET request and return the JSON response. Throws ApiError.
 * @template {string} Path
 * @param {Path} path
 * @returns {Promise<Answer<Path>>} */
export async function get(path, timeoutMs = ANSWER_MS) {
  const { token } = await getSession();
  return request(path, { headers: { "x-coord-token": token } }, timeoutMs);
}

/** Like `get`, for a part of a page that a role need not cover; `otherwise` if it does not.
 * @template {string} Path
 * @param {Path} path
 * @returns {Promise<Answer<Path>>} */
export const getIfAllowed = (path, otherwise = null) =>
  get(path).catch((error) => (error.status === 403 ? otherwise : Promise.reject(error)));

/** Send a change and return the JSON response. Throws ApiError.
 * @template {string} Path
 * @param {Path} path
 * @returns {Promise<Answer<Path, "post">>} */
export async function post(path, body = {}, timeoutMs = ANSWER_MS, headers = {}) {
  try {
    return await send(path, body, timeoutMs, headers);
  } catch (error) {
    if (error.status === 403) rights.readAt = 0; // they may have changed
    if (error.code !== "forbidden") throw error;
    session = null; // the console has been restarted, and has another token
    return send(path, body, timeoutMs, headers);
  }
}

/** For `catch` after a request that changes nothing, such as a preview: it cannot be "maybe done". */
export const withoutEffect = (error) => Promise.reject(Object.assign(error, { outcome: "not done" }));

async function send(path, body, timeoutMs, ownHeaders) {
  const { token } = await getSession();
  const headers = { ...ownHeaders, "content-type": "application/json", "x-coord-token": token };
  return request(path, { method: "POST", headers, body: toJson(body) }, timeoutMs);
}

/** The status of an error is 0 unless the console itself has answered. */
async function request(path, options, timeoutMs) {
  let response, found;
  try {
    response = await fetch(BASE_PATH + path, {
      ...options,
      redirect: "manual",
      signal: AbortSignal.timeout(timeoutMs),
    });
    if (response.headers.has(OWN_HEADER)) found = parseJson(await response.text());
  } catch (error) {
    const within = error.name === "TimeoutError" ? ` within ${timeoutMs / 1000} s` : "";
    throw new ApiError(`The console did not respond${within}.`, 0, "maybe done");
  }
  if (found === undefined) throw foreignAnswer(response);
  if (!response.ok) throw new ApiError(found.error, response.status, found.outcome, found.code, found.plan);
  return found;
}

function foreignAnswer({ type, status }) {
  if (status >= 500) return new ApiError(`The console did not respond (status ${status}).`, 0, "maybe done");
  const isTurnedAway = type === "opaqueredirect" || status >= 400;
  const text =
    status >= 400 && ![401, 403, 407].includes(status)
      ? `A proxy responded instead of the console, with status ${status}.`
      : status === 403
        ? "The proxy in front of the console denied access. If your login has expired, reload this page."
        : "Your login has expired: a login page responded instead of the console. Reload this page to log in again.";
  return new ApiError(text, 0, isTurnedAway ? "not done" : "maybe done");
}
