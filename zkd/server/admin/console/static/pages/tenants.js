// Each tenant's usage against its limits.

import { bytes, count, MISSING, servers } from "../lib/format.js";
import { html } from "../lib/libraries.js";
import { useApi } from "../lib/load.js";
import { Bar, Card, Notice, Page } from "../parts/layout.js";
import { Silent } from "../parts/silent.js";
import { Empty, Loaded } from "../parts/states.js";
import { Table } from "../parts/table.js";
import { Text } from "../parts/text.js";

const NEAR = 0.9;
const sum = (members, field) => members.reduce((total, member) => total + (member[field] ?? 0), 0);

function Usage({ used, limit, format = count, note }) {
  const share = used / limit;
  return html`
    <div class="usage">
      ${used == null ? MISSING : format(used)}
      ${limit != null && html`<span class="muted"> of ${format(limit)}</span>`}
      ${
        used != null &&
        limit != null &&
        html`<${Bar} share=${share} tone=${share >= 1 ? "critical" : share > NEAR ? "warning" : ""} />`
      }
      ${note && html`<div class="note">${note}</div>`}
    </div>
  `;
}

/** A limit that applies to each server is shown for the server that is closest to it. */
function perServer(field, limit) {
  const share = (member) => (member[limit] == null ? 0 : member[field] / member[limit]);
  return ({ members }) => {
    const [busiest] = members.toSorted((one, other) => share(other) - share(one) || other[field] - one[field]);
    const total = sum(members, field);
    const note = members.length > 1 && total > 0 && `on ${servers([busiest.id])} · ${count(total)} in all`;
    return html`<${Usage} used=${busiest[field]} limit=${busiest[limit]} note=${note} />`;
  };
}

const refused = ({ members }) => sum(members, "writes_refused_total") + sum(members, "watches_refused_total");
const COLUMNS = [
  { title: "Tenant", kind: "wide", cell: ({ tenant }) => html`<b><${Text} value=${tenant} /></b>` },
  { title: "Requests/s", kind: "double", cell: perServer("requests_per_second", "requests_limit") },
  { title: "Watches", kind: "double", cell: perServer("watches", "watches_limit") },
  { title: "Znodes", kind: "double", cell: (row) => html`<${Usage} used=${row.znodes} limit=${row.znodes_limit} />` },
  {
    title: "Data",
    kind: "double",
    cell: (row) => html`<${Usage} used=${row.bytes} limit=${row.bytes_limit} format=${bytes} />`,
  },
  { title: "Waiting", kind: "number double", cell: ({ members }) => count(sum(members, "waiting_requests")) },
  { title: "Refused", kind: "number double", cell: (row) => count(refused(row)) },
];

function List({ tenants }) {
  if (!tenants.length)
    return html`
      <${Card}>
        <${Empty} icon="tenants" title="There are no tenants">
          A tenant gives an application its own limits. Add a line such as <code>tenant.shop.paths=/shop</code>${" "}
          to zoo.cfg on every server, and reload.
        <//>
      <//>
    `;
  const differing = tenants.filter(({ consistent }) => !consistent).map(({ tenant }) => tenant);
  return html`
    ${
      differing.length > 0 &&
      html`
        <${Notice} tone="warning" title="The members have different settings">
          This concerns <${Text}
            value=${differing.join(", ")} />. Give every server the same <code>tenant.*</code> keys, and reload.
        <//>
      `
    }
    <${Card}>
      <${Table} label="Tenants" columns=${COLUMNS} rows=${tenants} rowKey=${({ tenant }) => tenant} />
      <p class="card-foot">
        The limits of requests and watches apply to each server. Refusals are counted since each server started.
      </p>
    <//>
  `;
}

export function Tenants() {
  const result = useApi("tenants", {}, { every: 3000 });
  return html`
    <${Page} title="Tenants" about="What each application uses, and its limits.">
      <${Loaded} result=${result}>
        ${(data) => html`<${Silent} members=${data.silent_members} /><${List} tenants=${data.tenants} />`}
      <//>
    <//>
  `;
}
