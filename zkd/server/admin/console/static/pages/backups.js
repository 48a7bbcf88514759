// What each member knows of its backups, its snapshots and its history.

import { bytes, capital, MISSING, moment, plural, seconds } from "../lib/format.js";
import { html } from "../lib/libraries.js";
import { useApi } from "../lib/load.js";
import { link } from "../lib/router.js";
import { Copy } from "../parts/controls.js";
import { Badge, Card, Notice, Page } from "../parts/layout.js";
import { Silent } from "../parts/silent.js";
import { Loaded } from "../parts/states.js";
import { Table } from "../parts/table.js";
import { Message, Text } from "../parts/text.js";

const SETUP = `install -d -m 700 -o zkd /srv/backup/zkd
echo backup.to=/srv/backup/zkd >> /etc/zkd/zoo.cfg
zkd backup -s /etc/zkd/zoo.cfg
zkd install-service /etc/zkd/zoo.cfg
systemctl daemon-reload
systemctl restart zkd
systemctl enable --now zkd-backup-follow@zoo zkd-backup-verify@zoo.timer`;

const name = ({ id }) => (id ? `server ${id}` : "this server");
const span = (ms) => seconds(Math.max(0, Math.round(ms / 1000)));
const none = (text) => html`<span class="muted">${text}</span>`;
const noted = (value, note) => html`<div>${value}</div><div class="note">${note}</div>`;

/** An age is counted by the member's own clock, which also gave the time. */
const age = (member, time) => (time > member.time_ms + 1000 ? "in the future" : `${span(member.time_ms - time)} ago`);

function attempts(member, { good_ms, failed, failed_ms, old }) {
  const [tone, result] = failed ? ["critical", "Failed"] : old ? ["warning", "Old"] : ["good", "Good"];
  const badge = html`<${Badge} tone=${tone}>${result}<//>`;
  const last = failed_ms ? html`${badge} ${age(member, failed_ms)}` : badge;
  if (good_ms == null) return noted(last, "no success yet");
  if (failed) return noted(last, `last success ${age(member, good_ms)}`);
  return noted(html`${badge} ${age(member, good_ms)}`, moment(good_ms));
}

function destination({ destination, directory, backup }) {
  if (directory) return html`<span class="mono"><${Text} value=${directory} /></span>`;
  if (destination) return html`<span class="mono">backup.put</span>`;
  return backup ? none("Not in the running configuration; a change needs a restart") : MISSING;
}

function snapshots(member) {
  const { count, bytes: size, newest_ms, oldest_ms } = member.snapshots;
  if (!count) return none("None");
  const oldest = count > 1 ? `, the oldest ${age(member, oldest_ms)}` : "";
  return noted(age(member, newest_ms), `${plural(count, "file")}, ${bytes(size)}${oldest}`);
}

function history({ history, time_ms }) {
  if (!history) return none("Disabled");
  if (history.oldest_ms == null) return none("Not measured yet");
  return noted(span(time_ms - history.oldest_ms), `since ${moment(history.oldest_ms)}, ${bytes(history.bytes)}`);
}

const MEMBER = { title: "Member", kind: "wide", cell: (member) => html`<b>${capital(name(member))}</b>` };
const REMOTE = [
  MEMBER,
  {
    title: "Last backup",
    kind: "double",
    cell: (member) =>
      member.backup ? attempts(member, member.backup) : none(member.destination ? "Never run" : "Not set up"),
  },
  {
    title: "Last verification",
    kind: "double",
    cell: (member) =>
      member.verification ? attempts(member, member.verification) : member.backup ? none("Never run") : MISSING,
  },
  { title: "Destination", kind: "free double", cell: destination },
];
const LOCAL = [
  MEMBER,
  { title: "Last snapshot", kind: "double", cell: snapshots },
  { title: "History reaches back", kind: "double", cell: history },
];

/** Returns what is wrong on a member, as [title, content] pairs. */
function faults(member) {
  const { backup, verification, snapshots, history } = member;
  const who = name(member);
  const why = ({ error }, command) =>
    error
      ? html`<span class="fault"><${Message} value=${error} lines /></span>`
      : html`Run <code>${command}</code> there to see why, or sign in with <code>role.backup</code>.`;
  const lacks = ({ shortfall_seconds }) => `${seconds(shortfall_seconds)} of its period cannot be restored.`;
  return [
    backup?.failed && [`The last backup of ${who} failed`, why(backup, "zkd backup")],
    verification?.failed && [`The last verification on ${who} failed`, why(verification, "zkd backup verify")],
    backup?.shortfall_seconds > 0 && [`The backup of ${who} has a gap`, lacks(backup)],
    backup?.ambiguous && [
      `The backup of ${who} is ambiguous`,
      "A copy of the server, or another ensemble, also writes there.",
    ],
    snapshots.failed_ms && [
      `A snapshot of ${who} failed at ${moment(snapshots.failed_ms)}`,
      "The timeline has the reason.",
    ],
    history?.shortfall_seconds > 0 && [`The history of ${who} is shorter than history.retain`, lacks(history)],
  ].filter(Boolean);
}

function Setup({ complete }) {
  return html`
    <${Card} title=${complete ? "No backup is set up" : "No backup is set up on the members that answered"}
      actions=${html`<${Copy} label="Copy the commands" text=${SETUP} />`}>
      <div class="setup padded">
        <p class="muted">
          Snapshots and the history are lost with the disk. To back up to a mounted volume, run these commands as root;
          in an ensemble, on any two members, one after the other. For S3, restic or ssh, set <code>backup.put</code> instead.
        </p>
        <pre>${SETUP}</pre>
      </div>
    <//>
  `;
}

function Overview({ members, silent_members }) {
  const runbook = html`<a class="button" href=${link("runbooks", { name: "backup-fails" })}>Open the runbook</a>`;
  const fault = ([title, text]) => html`<${Notice} tone="warning" title=${title} action=${runbook}>${text}<//>`;
  const table = (label, columns) =>
    html`<${Table} label=${label} columns=${columns} rows=${members} rowKey=${({ id }) => id} />`;
  const known = members.some(({ destination, backup, verification }) => destination || backup || verification);
  return html`
    <${Silent} members=${silent_members} />
    ${members.flatMap(faults).map(fault)}
    ${known && html`<${Card} title="Backups" about="as zkd backup has recorded them">${table("Backups", REMOTE)}<//>`}
    ${!known && members.length > 0 && html`<${Setup} complete=${!silent_members.length} />`}
    <${Card} title="Snapshots and history" about="in dataDir">${table("Snapshots and history", LOCAL)}<//>
  `;
}

export function Backups() {
  const result = useApi("backups", {}, { every: 10000 });
  return html`
    <${Page} title="Backups" about="What you could restore from. The console does not read the destinations.">
      <${Loaded} result=${result}>${(data) => html`<${Overview} ...${data} />`}<//>
    <//>
  `;
}
