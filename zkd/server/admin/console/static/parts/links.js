// Links to znodes and sessions. What clients chose is only ever a parameter of the console's own address.

import { MISSING } from "../lib/format.js";
import { createContext, html, useContext } from "../lib/libraries.js";
import { link } from "../lib/router.js";
import { Text } from "./text.js";

const MAX_BREAKS = 16;

/** A long path breaks after a slash. Only a name that is longer than a line breaks within itself. */
export function PathLink({ path }) {
  if (!path) return MISSING;
  const names = path.split(/(?<=.\/)/su, MAX_BREAKS);
  names.push(path.slice(names.join("").length));
  const name = (text) => text && html`<${Text} value=${text} /><wbr />`;
  return html`<a class="mono" dir="ltr" href=${link("tree", { path })}>${names.map(name)}</a>`;
}

/** Whether the user may open the page of a session. */
export const OpensSessions = createContext(true);

export function SessionLink({ id }) {
  if (!useContext(OpensSessions) && id) return html`<span class="mono">${id}</span>`;
  return id ? html`<a class="mono" href=${link("sessions", { id })}>${id}</a>` : MISSING;
}

// In "CN=app,O=Example,bob", the pieces with "=" are the subject of a certificate.
const isSubject = (piece) => piece.includes("=");

/** The API's comma-separated `user`: the logins, then less prominently a certificate and the superuser's mark. */
export function UserName({ user }) {
  const pieces = user.split(/(?<!\\),/);
  const logins = pieces.filter((one) => !isSubject(one) && one !== "super:").join(", ");
  const subject = pieces.filter(isSubject).join(",");
  const [first, ...rest] = [logins, subject, pieces.includes("super:") && "superuser"].filter(Boolean);
  return html`
    <b><${Text} value=${first} /></b>
    ${rest.length > 0 && html` <span class="muted">(<${Text} value=${rest.join("; ")} />)</span>`}
  `;
}

/** A client by its user and address, as far as they are known. */
export function Client({ user, address }) {
  if (!user && !address) return MISSING;
  return html`
    <span class="client">
      ${user && html`<${UserName} user=${user} /> `}
      ${address && html`<span class="muted"><${Text} value=${address} /></span>`}
    </span>
  `;
}
