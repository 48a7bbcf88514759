// Links to znodes and sessions. What clients chose is only ever a parameter of the console's own address.

import { MISSING } from "../lib/format.js";
import { html } from "../lib/libraries.js";
import { link } from "../lib/router.js";
import { Text } from "./text.js";

export function PathLink({ path }) {
  return path ? html`<a class="mono" href=${link("tree", { path })}><${Text} value=${path} /></a>` : MISSING;
}

export function SessionLink({ id }) {
  return id ? html`<a class="mono" href=${link("sessions", { id })}>${id}</a>` : MISSING;
}

/** A client by its user and address, as far as they are known. */
export function Client({ user, address }) {
  if (!user && !address) return MISSING;
  return html`
    <span class="client">
      ${user && html`<b><${Text} value=${user} /></b> `}${address && html`<span class="muted"><${Text} value=${address} /></span>`}
    </span>
  `;
}
