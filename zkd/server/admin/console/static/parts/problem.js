// One problem of the overview as a banner.

import { moment, seconds } from "../lib/format.js";
import { html } from "../lib/libraries.js";
import { link } from "../lib/router.js";
import { Notice } from "./layout.js";
import { Message } from "./text.js";

/** Returns the problem that says why this server has no leader, if there is one. */
export const outageIn = (overview) => overview?.problems.find(({ code }) => code === "no_leader");

/** `now` is the server's time, by which `since_ms` was taken too. */
export function Problem({ problem: { severity, text, action, runbook, since_ms }, now }) {
  const lasts = seconds(Math.max(0, Math.round((now - since_ms) / 1000)));
  return html`
    <${Notice} tone=${severity} title=${html`<span class="unseen">${severity}: </span><${Message} value=${text} />`}
      action=${runbook && html`<a class="button" href=${link("runbooks", { name: runbook })}>Open the runbook</a>`}>
      ${since_ms != null && `Since ${moment(since_ms)}, for ${lasts}. `}<${Message} value=${action} />
    <//>
  `;
}
