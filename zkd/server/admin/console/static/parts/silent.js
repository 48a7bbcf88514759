// The members that a page has asked without getting an answer.

import { capital, servers } from "../lib/format.js";
import { html } from "../lib/libraries.js";
import { Notice } from "./layout.js";
import { Message } from "./text.js";

// These members never answer, so nothing has gone wrong.
const EXPECTED = ["apache", "older"];

/** Names the members in the field `silent_members` of a response, or shows nothing. */
export function Silent({ members, outcome = "not included" }) {
  if (!members?.length) return null;
  const tone = members.every((one) => EXPECTED.includes(one.reason)) ? "info" : "warning";
  const title = `${capital(servers(members.map((one) => one.id)))} ${members.length === 1 ? "is" : "are"} ${outcome}`;
  const line = (one) =>
    html`
      <div key=${one.id}>
        <${Message} value=${members.length === 1 ? capital(one.text) : `Server ${one.id}: ${one.text}`} />
      </div>
    `;
  return html`<${Notice} tone=${tone} title=${title}>${members.map(line)}<//>`;
}
