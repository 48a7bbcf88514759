// What stands in the place of content that is loading, empty, forbidden or failed.

import { count } from "../lib/format.js";
import { html } from "../lib/libraries.js";
import { link } from "../lib/router.js";
import { Icon, IconButton } from "./icon.js";
import { Notice } from "./layout.js";
import { Message } from "./text.js";

/** Emits "open" when the user asks for the sign-in form. */
export const signInForm = new EventTarget();

export function SignInButton() {
  const open = () => signInForm.dispatchEvent(new Event("open"));
  return html`<button type="button" class="button" onClick=${open}>Sign in</button>`;
}

export function Empty({ icon = "empty", title, action, children }) {
  return html`
    <div class="empty">
      <${Icon} name=${icon} />
      <strong>${title}</strong>
      ${children && html`<p>${children}</p>`} ${action}
    </div>
  `;
}

export function Loading() {
  return html`<div class="loading" role="status" aria-label="Loading"><span></span><span></span><span></span></div>`;
}

export function Failure({ error, reload }) {
  const message = html`<${Message} value=${error.message} />`;
  if (error.status === 401 || error.status === 403) {
    const why = html`<a class="button" href=${link("access", error.why)}>Why?</a>`;
    return html`
      <${Empty} icon="locks" title="Access denied" action=${html`<div class="actions">${why}<${SignInButton} /></div>`}>
        ${message}
      <//>
    `;
  }
  if (error.status === 404) return html`<${Empty} icon="search" title="Not found">${message}<//>`;
  const again = reload && html`<button type="button" class="button" onClick=${reload}>Try again</button>`;
  return html`<${Empty} icon="warning" title="This could not be loaded" action=${again}>${message}<//>`;
}

/** Shows a result of lib/load.js. Its child is a function of the data. */
export function Loaded({ result, children }) {
  const { data, error, reload } = result;
  if (data === undefined) return error ? html`<${Failure} error=${error} reload=${reload} />` : html`<${Loading} />`;
  const stale = error && error.code !== "away";
  return html`
    ${stale && html`<${Notice} tone="warning" title="This is not up to date"><${Message} value=${error.message} /><//>`}
    ${children(data)}
  `;
}

/** The place in a list of `usePages`, and the buttons to its other pages. */
export function Pager({ pages, shown, total }) {
  const range = pages.first === null ? count(shown) : `${count(pages.first + 1)}–${count(pages.first + shown)}`;
  return html`
    <div class="card-foot">
      <span>
        ${shown > 0 && range}
        ${total != null && ` of ${count(total)}`}
      </span>
      <div class="actions">
        <${IconButton} label="Previous page" icon="left" aria-disabled=${!pages.previous} onClick=${pages.previous} />
        <${IconButton} label="Next page" icon="right" aria-disabled=${!pages.next} onClick=${pages.next} />
      </div>
    </div>
  `;
}

/** The button that continues a list of `useScan`. */
export function More({ scan, title }) {
  return (
    scan.more &&
    html`
      <div class="card-foot">
        <button type="button" class="button" aria-disabled=${scan.busy} onClick=${scan.more}>
          ${scan.busy ? "Searching…" : title}
        </button>
      </div>
    `
  );
}
