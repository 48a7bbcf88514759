// The sessions that are connected to the members.

import { ago, count, MISSING, milliseconds, moment } from "../lib/format.js";
import { html } from "../lib/libraries.js";
import { useApi, usePages } from "../lib/load.js";
import { amend, link } from "../lib/router.js";
import { Search } from "../parts/controls.js";
import { Badge, Card, Notice, Page } from "../parts/layout.js";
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
    <a class="button" href=${link("sessions", { view: "callers" })}>Callers</a>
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

const text = (value, none = MISSING) => (value ? html`<${Text} value=${value} />` : none);
const CALLER_COLUMNS = [
  { title: "Address", kind: "wide", cell: ({ address }) => text(address) },
  { title: "Login", kind: "double free", cell: ({ scheme, user }) => text(scheme && `${scheme}:${user}`, "none") },
  { title: "Connections", kind: "number", cell: ({ connections }) => count(connections) },
  { title: "Last seen", cell: ({ connected, last_seen_ms }) => (connected ? "connected" : ago(last_seen_ms)) },
  { title: "Credential", cell: ({ credential }) => text(credential) },
  { title: "Issuer", kind: "double free", cell: ({ issuer }) => text(issuer) },
  { title: "Refusal in a trial", kind: "double free", cell: ({ refusal }) => text(refusal) },
];

function Callers({ q }) {
  const result = useApi("callers", { q, members: "all" }, { every: 10000, keep: true });
  const search = html`<${Search} label="Filter the callers" value=${q} onSearch=${(next) => amend({ q: next })} />`;
  const table = ({ callers, matching, dropped_until_ms, silent_members }) => html`
    <${Silent} members=${silent_members} />
    ${dropped_until_ms && html`<${Notice}>Callers last seen up to ${moment(dropped_until_ms)} may be missing.<//>`}
    <${Card} title="Latest callers" about="${count(callers.length)} of ${count(matching)}">
      <${Table} label="Callers" columns=${CALLER_COLUMNS} rows=${callers} />
    <//>
  `;
  return html`
    <${Page} title="Callers" about="Who has connected, including the clients that have left." actions=${search}>
      <${Loaded} result=${result}>${table}<//>
    <//>
  `;
}

export function Sessions({ me, overview, parameters: { id, view, q, sort, members } }) {
  if (view === "callers") return html`<${Callers} q=${q} />`;
  return id
    ? html`<${Session} id=${id} me=${me} overview=${overview} />`
    : html`<${List} q=${q} sort=${sort} members=${members} />`;
}
