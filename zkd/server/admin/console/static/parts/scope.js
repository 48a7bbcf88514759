// The members that a page covers: all, or only the member that serves the console.

import { html } from "../lib/libraries.js";
import { amend } from "../lib/router.js";
import { Choice } from "./controls.js";

const SCOPES = [
  ["all", "All servers"],
  ["this", "This server"],
];

/** Returns the API's parameter `members` for the page's parameter of that name. */
export const scopeOf = (members) => (members === "this" ? "this" : "all");

/** Chooses the members. `data` is the page's response; a standalone server offers no choice. */
export function Scope({ data, members }) {
  if (!data || data.standalone) return null;
  const choose = (value) => amend({ members: value === "all" ? null : value });
  return html`<${Choice} label="Servers" options=${SCOPES} value=${scopeOf(members)} onChange=${choose} />`;
}

/** The column of a table for the field `server`, as a list that is empty on a standalone server. */
export const serverColumn = ({ standalone }, more = {}) =>
  standalone ? [] : [{ title: "Server", cell: ({ server }) => server ?? "–", ...more }];
