// The blocks that pages are made of.

import { html, useEffect } from "../lib/libraries.js";
import { Icon } from "./icon.js";
import { Message } from "./text.js";

/** A page with its heading, which is also the tab's title. `heading` replaces the visible one. */
export function Page({ title, heading, about, actions, children }) {
  useEffect(() => {
    document.title = `${title} · zkd`;
  }, [title]);
  return html`
    <div class="headline page-head">
      <div>
        <h1>${heading ?? title}</h1>
        ${about && html`<p class="muted">${about}</p>`}
      </div>
      ${actions && html`<div class="actions">${actions}</div>`}
    </div>
    ${children}
  `;
}

export function Card({ title, about, actions, kind = "", children }) {
  return html`
    <section class="card ${kind}">
      ${
        title &&
        html`
          <div class="headline card-head">
            <h2>${title}${about && html` <span class="about">${about}</span>`}</h2>
            ${actions && html`<div class="actions">${actions}</div>`}
          </div>
        `
      }
      ${children}
    </section>
  `;
}

/** A short label. `tone` is "good", "warning", "critical", "accent" or nothing. */
export function Badge({ tone = "", children }) {
  return html`<span class="badge ${tone}">${children}</span>`;
}

/** A message in a box. `tone` is "good", "info", "warning" or "critical". */
export function Notice({ tone = "info", title, action, role, children }) {
  return html`
    <div class="notice ${tone}" role=${role}>
      <${Icon} name=${tone} />
      <div class="notice-text">
        ${title && html`<strong>${title}</strong>`}
        ${children && html`<div>${children}</div>`}
      </div>
      ${action}
    </div>
  `;
}

/** Announces an error, if there is one. */
export function Alert({ error, tone = "critical", title }) {
  return error && html`<${Notice} tone=${tone} role="alert" title=${title}><${Message} value=${error.message} /><//>`;
}

/** Names with their values, from [name, value] pairs. False entries are left out. */
export function Facts({ facts }) {
  const fact = ([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`;
  return html`<dl class="facts">${facts.filter(Boolean).map(fact)}</dl>`;
}

/** A bar that is filled to `share`, from 0 to 1. The number belongs beside it. */
export function Bar({ share, tone = "" }) {
  const width = `${Math.min(100, Math.max(0, 100 * share || 0))}%`;
  return html`<span class="bar ${tone}" aria-hidden="true"><span style=${{ width }}></span></span>`;
}
