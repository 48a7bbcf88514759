// Unsaved text. It outlasts a visit to another page and a new sign-in of the same user.
//
// The text is in memory. Only while the tab is at an identity provider is it in the tab's storage.

const KEY = `zkd.drafts ${location.pathname.replace(/index\.html$/, "")}`;

/** The editor's { base, text } by path, and a new child's { name, text } by `newChildOf`. */
export const drafts = new Map();
let owner = null;
let stored = false;

export const newChildOf = (path) => `child of ${path}`;

/** Names who is signed in, or returns null. Users of two schemes can have the same name. */
export function userOf({ signed_in, identities, user }) {
  return signed_in ? JSON.stringify([identities[0].scheme, user]) : null;
}

/** Drops the drafts if a user other than their author has signed in. */
export function keepDraftsOf(user) {
  if (user === null) return;
  if (user !== owner) drafts.clear();
  owner = user;
}

/** Goes to another site, from which the tab comes back to its drafts. */
export function leaveFor(url) {
  try {
    if (drafts.size) sessionStorage.setItem(KEY, JSON.stringify({ owner, entries: [...drafts] }));
    stored = true;
  } catch {
    // The storage is full or forbidden, so the browser asks before it leaves.
  }
  location.assign(url);
}

function comeBack() {
  stored = false;
  try {
    const kept = JSON.parse(sessionStorage.getItem(KEY));
    sessionStorage.removeItem(KEY);
    if (!kept) return;
    owner = kept.owner;
    for (const [key, draft] of kept.entries) drafts.set(key, draft);
  } catch {
    // The storage is forbidden, so it has no drafts.
  }
}

comeBack();
addEventListener("pageshow", ({ persisted }) => persisted && comeBack());
addEventListener("beforeunload", (event) => drafts.size && !stored && event.preventDefault());
