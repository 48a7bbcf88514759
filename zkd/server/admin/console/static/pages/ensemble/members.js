// The table of the ensemble's members.

import { bytes, capital, count, MISSING, milliseconds, moment, seconds } from "../../lib/format.js";
import { html } from "../../lib/libraries.js";
import { Badge, Bar, Card } from "../../parts/layout.js";
import { Silent } from "../../parts/silent.js";
import { Table } from "../../parts/table.js";
import { Text } from "../../parts/text.js";

const TONES = {
  leader: "accent",
  standalone: "accent",
  down: "critical",
  looking: "warning",
  "read-only": "warning",
};

/** The dot is green only for a member that has answered, serves, and has no problem. */
function name({ id, self, address, serving, role, console_url, severity }) {
  const tone = role === "down" ? "critical" : (severity ?? (serving ? "good" : ""));
  const state = serving == null ? "unknown" : serving ? "serving" : "not serving";
  return html`
    <div class="member">
      <span class="dot ${tone}" role="img" aria-label=${state}></span>
      <div>
        <b>${role === "standalone" ? "Server" : `Server ${id}`}</b>
        ${self && html` <span class="muted">· this server</span>`}
        ${
          console_url &&
          html` <span class="muted">· </span>
            <a href=${console_url} rel="noreferrer" aria-label="Console of server ${id}">console</a>`
        }
        <div class="note"><${Text} value=${address} /></div>
      </div>
    </div>
  `;
}

function role({ role, absent_since_ms: since }) {
  return html`
    <${Badge} tone=${TONES[role]}>${capital(role ?? "unknown")}<//>
    ${since != null && html`<div class="note">since ${moment(since)}</div>`}
  `;
}

function disk({ disk_free_bytes: free, disk_total_bytes: total }) {
  if (free == null) return MISSING;
  const used = 1 - free / total;
  return html`
    <div class="disk">
      ${bytes(free)} free${total > 0 && html`<${Bar} share=${used} tone=${used > 0.9 ? "warning" : ""} />`}
    </div>
  `;
}

/** Returns "zkd 0.1.0" for "3.9.5-zkd-0.1.0", and the release alone for Apache ZooKeeper. */
function release({ version }) {
  if (!version) return MISSING;
  const own = version.match(/zkd-([^\s,]+)/);
  return html`<span title=${version}><${Text} value=${own ? `zkd ${own[1]}` : version.split(/[-,]/)[0]} /></span>`;
}

const COLUMNS = [
  { title: "Member", kind: "wide", cell: name },
  { title: "Role", cell: role },
  { title: "Lag", kind: "number", cell: ({ lag }) => (lag == null ? MISSING : `${count(lag)} txn`) },
  { title: "Latency", kind: "number", cell: (member) => milliseconds(member.latency_ms) },
  { title: "Clients", kind: "number", cell: (member) => count(member.connections) },
  {
    title: "Uptime",
    kind: "number",
    cell: ({ uptime_ms }) => seconds(uptime_ms && Math.round(uptime_ms / 1000)),
  },
  { title: "Version", kind: "apart", cell: release },
  { title: "Disk", kind: "double", cell: disk },
];

function feed({ region, fed_by: source }) {
  return html`
    <div>${region ? html`<${Text} value=${region} />` : MISSING}</div>
    ${source != null && html`<div class="note">fed by server ${source}</div>`}
  `;
}

function age({ data_age_seconds: age }) {
  if (age == null) return MISSING;
  return age < 60 ? `${age.toFixed(1)} s` : seconds(Math.round(age));
}

/** With the columns of an ensemble that has observers or regions. */
const WITH_FEEDS = [
  ...COLUMNS.slice(0, 2),
  { title: "Region", cell: feed },
  { title: "Data age", kind: "number", cell: age },
  ...COLUMNS.slice(2),
];

export function Members({ overview: { members, zxid, silent_members, problems } }) {
  const worst = ({ id }) => problems.find(({ member }) => member === id || members.length === 1)?.severity;
  const rows = members.map((member) => ({ ...member, severity: worst(member) }));
  const silent = silent_members.filter(({ id }) => members.some((one) => one.id === id && one.role !== "down"));
  const columns = members.some(({ voter, region }) => !voter || region) ? WITH_FEEDS : COLUMNS;
  return html`
    <${Card} title="Members" actions=${zxid && html`<span class="note">zxid <span class="mono">${zxid}</span></span>`}>
      <${Table} label="Members" columns=${columns} rows=${rows} rowKey=${(member) => member.id} />
      <${Silent} members=${silent} outcome="shown without all details" />
      ${
        members.some(({ role, address, version }) => role !== "down" && !version && !/:\d+$/.test(address)) &&
        members.length > 1 &&
        html`
          <p class="card-foot"><span>
            To see the load of members that do not report it, add their client ports
            to zoo.cfg: <code>server.2=zk2:2888:3888;2181</code>
          </span></p>
        `
      }
    <//>
  `;
}
