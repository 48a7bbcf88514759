// The last slow requests, with the time in each hop.

import { milliseconds, moment } from "../lib/format.js";
import { html } from "../lib/libraries.js";
import { useApi } from "../lib/load.js";
import { link } from "../lib/router.js";
import { Card, Page } from "../parts/layout.js";
import { PathLink, SessionLink } from "../parts/links.js";
import { Scope, scopeOf } from "../parts/scope.js";
import { Silent } from "../parts/silent.js";
import { Empty, Loaded } from "../parts/states.js";
import { Table } from "../parts/table.js";
import { Text } from "../parts/text.js";

// A hop keeps its colour. Hops that are not named here take the colours that follow.
const HOPS = ["queue", "prep", "fsync", "quorum", "log", "apply"];
const COLOURS = 6;

function Hops({ hops, names }) {
  if (!hops.length) return html`<span class="muted">only the total is known</span>`;
  const colour = ({ name }) => `series-${names.indexOf(name) % COLOURS}`;
  const longest = Math.max(...hops.map(({ ms }) => ms));
  const label = (hop) => html`
    <li class=${hop.ms === longest ? "longest" : null}>
      <span class="swatch ${colour(hop)}"></span>
      ${hop.name} ${milliseconds(hop.ms)}
    </li>
  `;
  const spent = hops.filter(({ ms }) => ms > 0);
  return html`
    <div class="hops">
      <div class="stack" aria-hidden="true">
        ${spent.map((hop) => html`<span class=${colour(hop)} style=${{ flexGrow: (hop.ms / longest) * 100 }}></span>`)}
      </div>
      <ul class="legend">${spent.map(label)}</ul>
    </div>
  `;
}

function Requests({ requests, threshold_ms, standalone }) {
  if (!requests.length && threshold_ms === null) {
    return html`
      <${Empty} icon="slow" title="Slow requests are not recorded">Set <code>slow.request.ms</code> to record them.<//>
    `;
  }
  if (!requests.length) {
    return html`
      <${Empty} icon="good" title="No slow requests">
        A request is listed here if it takes longer than ${milliseconds(threshold_ms)} (<code>slow.request.ms</code>).
      <//>
    `;
  }
  const names = [...new Set([...HOPS, ...requests.flatMap(({ hops }) => hops.map(({ name }) => name))])];
  const columns = [
    {
      title: "Request",
      kind: "wide free",
      cell: ({ operation, path }) =>
        html`${path && html`<${PathLink} path=${path} />`}<div class="note">${operation}</div>`,
    },
    {
      title: "Time",
      cell: ({ time_ms, server }) =>
        html`${moment(time_ms)}${!standalone && html`<div class="note">server ${server}</div>`}`,
    },
    {
      title: "Client",
      kind: "double",
      cell: ({ session, client }) =>
        html`<${SessionLink} id=${session} /><div class="note"><${Text} value=${client} /></div>`,
    },
    { title: "Total", kind: "number", cell: ({ ms }) => html`<b>${milliseconds(ms)}</b>` },
    {
      title: "Time in each hop",
      kind: "wide apart half",
      cell: ({ hops }) => html`<${Hops} hops=${hops} names=${names} />`,
    },
  ];
  return html`<${Table} label="Slow requests" columns=${columns} rows=${requests} />`;
}

export function Slow({ parameters: { members } }) {
  const result = useApi("slow", { members: scopeOf(members) }, { every: 3000, keep: true });
  const limit = result.data?.threshold_ms != null ? milliseconds(result.data.threshold_ms) : "the limit";
  const actions = html`
    <${Scope} data=${result.data} members=${members} />
    <a class="button" href=${link("runbooks", { name: "slow-writes" })}>Runbook: slow writes</a>
  `;
  return html`
    <${Page} title="Slow requests" about="Recent requests that took longer than ${limit}." actions=${actions}>
      <${Silent} members=${result.data?.silent_members} />
      <${Card}><${Loaded} result=${result}>${(data) => html`<${Requests} ...${data} />`}<//><//>
    <//>
  `;
}
