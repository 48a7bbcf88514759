// One session: its connection, recent requests, ephemeral znodes and watches, and the button that closes it.

import { send } from "../lib/api.js";
import { bytes, count, MISSING, milliseconds, moment, plural } from "../lib/format.js";
import { html, useState } from "../lib/libraries.js";
import { useLoad } from "../lib/load.js";
import { link } from "../lib/router.js";
import { Confirm } from "../parts/dialog.js";
import { Card, Facts, Notice, Page } from "../parts/layout.js";
import { Client, PathLink } from "../parts/links.js";
import { Silent } from "../parts/silent.js";
import { Empty, Loaded } from "../parts/states.js";
import { Table } from "../parts/table.js";
import { Text, visible } from "../parts/text.js";

// The id comes from the address and becomes a part of a route, so it must be nothing but an id.
const SESSION_ID = /^0x[0-9a-f]{1,16}$/i;

function Paths({ title, paths, total, none }) {
  return html`
    <${Card} title=${title} about=${total > paths?.length ? `${count(paths.length)} of ${count(total)}` : count(total)}>
      ${
        paths?.length
          ? html`<ul class="paths">${paths.map((path) => html`<li key=${path}><${PathLink} path=${path} /></li>`)}</ul>`
          : html`<p class="muted padded">${total > 0 ? "You may not see their paths." : none}</p>`
      }
    <//>
  `;
}

const REQUEST_COLUMNS = [
  { title: "Time", cell: ({ time_ms }) => moment(time_ms) },
  {
    title: "Operation",
    cell: ({ operation, operations }) => (operations > 1 ? `${operation} of ${count(operations)}` : operation),
  },
  { title: "Path", kind: "wide free", cell: ({ path }) => (path ? html`<${PathLink} path=${path} />` : MISSING) },
  { title: "Request", kind: "number", cell: ({ request_bytes }) => bytes(request_bytes) },
  { title: "Reply", kind: "number", cell: ({ reply_bytes }) => bytes(reply_bytes) },
];

function Requests({ requests }) {
  return html`
    <${Card} title="Recent requests" about="sampled under load; only the paths and sizes that you may see">
      ${
        requests.length
          ? html`<${Table} label="Recent requests" columns=${REQUEST_COLUMNS} rows=${requests} />`
          : html`<p class="muted padded">None recorded. The client's next requests will appear here.</p>`
      }
    <//>
  `;
}

function Details({ session }) {
  const identity = ({ scheme, id }) =>
    scheme === "super"
      ? html`<div>superuser</div>`
      : html`<div><span class="muted"><${Text} value=${scheme} /></span> <${Text} value=${id} /></div>`;
  const last = session.last_client;
  const facts = [
    ["Address", html`<${Text} value=${session.address} />${session.secure && ", over TLS"}`],
    !session.standalone && ["Server", session.server],
    ["Identities", session.identities?.length ? session.identities.map(identity) : "anonymous"],
    ["Connected", moment(session.established_ms)],
    ["Timeout", milliseconds(session.timeout_ms)],
    ["Last request", `${session.operation ?? MISSING}, ${milliseconds(session.idle_ms)} ago`],
    ["Mean latency", milliseconds(session.latency_ms)],
    ["Packets", `${count(session.received)} received, ${count(session.sent)} sent`],
    ["Waiting requests", count(session.queued)],
  ];
  return html`
    ${!session.connected && html`<${Silent} members=${session.silent_members} />`}
    ${
      session.connected
        ? html`<${Card} title="Connection"><${Facts} facts=${facts} /><//>`
        : html`
          <${Notice}
            title=${
              session.silent_members.length
                ? "No server that has answered has this client"
                : "The client is not connected"
            }>
            ${last && html`<div>Its last client was <${Client} ...${last} />, until ${moment(last.left_ms)}.</div>`}
            The session expires unless its client is heard from within ${milliseconds(session.timeout_ms)}.
          <//>
        `
    }
    <div class="halves">
      <${Paths} title="Ephemeral znodes" paths=${session.ephemeral_paths} total=${session.ephemerals} none="None." />
      <${Paths} title="Watches" paths=${session.watch_paths} total=${session.watches}
        none=${session.connected ? "None." : "Unknown without a connection."} />
    </div>
    ${session.requests && html`<${Requests} requests=${session.requests} />`}
  `;
}

function Elsewhere({ id, server, overview }) {
  const url = overview?.data?.members.find((member) => member.id === server)?.console_url;
  const open = url && html`<a class="button" href=${url + link("sessions", { id })}>Open server ${server}</a>`;
  return html`
    <${Notice} title="To close this session, open the console of server ${server}" action=${open}>
      This server cannot close it.
    <//>
  `;
}

function Open({ id, me, overview }) {
  const [step, setStep] = useState("open");
  const [refused, setRefused] = useState(false);
  const route = `sessions/${id}`;
  const result = useLoad(id, () => send("GET", route, { members: "all" }), { every: step === "closed" ? null : 3000 });
  const session = result.data;
  const close = () =>
    send("DELETE", route).then(
      () => setStep("closed"),
      (error) => {
        setRefused(error.code === "refused");
        throw error;
      },
    );
  const mayClose = me.may_close_sessions && session?.connected && step !== "closed";
  const onlyElsewhere = mayClose && refused && session.server !== me.server_id;
  const actions = html`
    <a class="button" href=${link("sessions")}>All sessions</a>
    ${
      mayClose &&
      html`<button type="button" class="button risky" onClick=${() => setStep("asking")}>Close session</button>`
    }
  `;
  return html`
    <${Page} title="Session ${id}" heading=${html`Session <span class="mono">${id}</span>`} actions=${actions}>
      ${
        step === "closed"
          ? html`
            <${Notice} tone="good" role="status" title="The session is closed">Its ephemeral znodes were deleted.<//>
          `
          : html`<${Loaded} result=${result}>${(data) => html`<${Details} session=${data} />`}<//>`
      }
      ${onlyElsewhere && html`<${Elsewhere} id=${id} server=${session.server} overview=${overview} />`}
      ${
        step === "asking" &&
        session &&
        html`
          <${Confirm} title="Close this session?" verb="Close session" onConfirm=${close}
            onClose=${() => setStep((last) => (last === "asking" ? "open" : last))}>
            <p><span class="mono">${id}</span> <${Client} ...${session} /></p>
            <p>
              This deletes ${plural(session.ephemerals, "ephemeral znode")} and releases the locks that the session holds.
              The client will see the session as expired. This cannot be undone.
            </p>
          <//>
        `
      }
    <//>
  `;
}

export function Session({ id, me, overview }) {
  if (SESSION_ID.test(id)) return html`<${Open} id=${id} me=${me} overview=${overview} />`;
  return html`
    <${Page} title="Session">
      <${Card}><${Empty} icon="search" title="Not found">${visible(id)} is not a session ID such as 0x100000a.<//><//>
    <//>
  `;
}
