// What has been typed into forms and is not saved yet. It lasts until it is saved or discarded.
//
// Drafts belong to a tab and a user. They survive a reload, except for those with secrets, which stay in memory.

import { BASE_PATH, getSession } from "./api.js";
import { parseJson, toJson } from "./json.js";

const drafts = new Map();
const unkept = new Set();

/** The place of the present user's draft of a subject, such as "schedule offer". */
export async function draftPlace(subject) {
  const key = `coord-draft ${BASE_PATH} ${(await getSession()).user} ${subject}`;
  return {
    /** The draft; `revive` makes it from its JSON after a reload. */
    find(revive = (data) => data) {
      const kept = sessionStorage.getItem(key);
      if (!drafts.has(key) && kept) drafts.set(key, revive(parseJson(kept)));
      return drafts.get(key);
    },
    keep(draft, hasSecrets = false) {
      this.discard();
      drafts.set(key, draft);
      try {
        if (hasSecrets) unkept.add(key);
        else sessionStorage.setItem(key, toJson(draft));
      } catch {
        unkept.add(key); // the storage is full
      }
    },
    discard() {
      drafts.delete(key);
      unkept.delete(key);
      sessionStorage.removeItem(key);
    },
  };
}

/** Whether a reload would lose a draft. */
export const hasUnkeptDrafts = () => unkept.size > 0;
