// The sessions that are connected to the members.

import { ago, count, milliseconds, moment } from "../lib/format.js";
import { html } from "../lib/libraries.js";
import { usePages } from "../lib/load.js";
import { amend } from "../lib/router.js";
import { Search } from "../parts/controls.js";
import { Badge, Card, Page } from "../parts/layout.js";
import { SessionLink, UserName } from "../parts/links.js";
import { Scope, scopeOf, serverColumn } from "../parts/scope.js";
import { Silent } from "../parts/silent.js";
import { Empty, Loaded, Pager } from "../parts/states.js";
import { Table } from "../parts/table.js";
import { Text } from "../parts/text.js";
import { Session } from "./session.js";

const largestFirst = (field) => ({ field, first: `-${field}`, kind: "number" });
const WHO = [
  { title: "Session", field: "id", kind: "wide", cell: ({ id }) => html`<${SessionLink} id=${id} />` },
  {
    title: "Address",
    field: "address",
    kind: "double",
    cell: ({ address, secure }) => html`<${Text} value=${address} /> ${secure && html`<${Badge}>TLS<//>`}`,
  },
  {
    title: "Identity",
    field: "user",
    kind: "double free",
    cell: ({ user }) =>
      user
        ? html`<span class="client"><${UserName} user=${user} /></span>`
        : html`<span class="muted">anonymous</span>`,
  },
];
const FIGURES = [
  { title: "Ephemerals", ...largestFirst("ephemerals"), cell: (session) => count(session.ephemerals) },
  { title: "Watches", ...largestFirst("watches"), cell: (session) => count(session.watches) },
  { title: "Requests", ...largestFirst("received"), cell: (session) => count(session.received) },
  { title: "Latency", ...largestFirst("latency_ms"), cell: (session) => milliseconds(session.latency_ms) },
  {
    title: "Connected",
    ...largestFirst("established_ms"),
    kind: "number minor",
    cell: ({ established_ms }) => html`<span title=${moment(established_ms)}>${ago(established_ms)}</span>`,
  },
];

function columnsOf(data) {
  return [...WHO, ...serverColumn(data, { field: "server" }), ...FIGURES];
}

function List({ q, sort = "id", members }) {
  const pages = usePages("sessions", { q, sort, members: scopeOf(members), limit: 50 }, { every: 3000 });
  const actions = html`
    <${Scope} data=${pages.data} members=${members} />
    <${Search} label="Filter by ID, address or user" value=${q} onSearch=${(text) => amend({ q: text })} />
  `;
  const table = (data) =>
    data.sessions.length || pages.previous
      ? html`
        <${Table} label="Sessions" columns=${columnsOf(data)} rows=${data.sessions}
          rowKey=${({ id, server }) => `${server}/${id}`}
          sort=${sort} onSort=${(next) => amend({ sort: next })} />
        <${Pager} pages=${pages} shown=${data.sessions.length} total=${data.matching} />
      `
      : html`<${Empty} icon="sessions" title=${q ? "No session matches" : "No client is connected"} />`;
  return html`
    <${Page} title="Sessions" about="The clients that are connected." actions=${actions}>
      <${Silent} members=${pages.data?.silent_members} />
      <${Card}><${Loaded} result=${pages}>${table}<//><//>
    <//>
  `;
}

export function Sessions({ me, overview, parameters: { id, q, sort, members } }) {
  return id
    ? html`<${Session} id=${id} me=${me} overview=${overview} />`
    : html`<${List} q=${q} sort=${sort} members=${members} />`;
}
