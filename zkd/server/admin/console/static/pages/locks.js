// Who holds each lock, and who waits for it.

import { ago, capital, count } from "../lib/format.js";
import { html } from "../lib/libraries.js";
import { useApi } from "../lib/load.js";
import { amend, link } from "../lib/router.js";
import { Search } from "../parts/controls.js";
import { Badge, Card, Notice, Page } from "../parts/layout.js";
import { Client, PathLink, SessionLink } from "../parts/links.js";
import { serverColumn } from "../parts/scope.js";
import { Silent } from "../parts/silent.js";
import { Empty, Loaded } from "../parts/states.js";
import { Table } from "../parts/table.js";
import { Text, visible } from "../parts/text.js";

const FEW_WAITERS = 4;

/** Only the first row of a lock shows its path. Screen readers get the path in each row. */
function Name({ lock: { path, recipe, role, holders, waiting }, first }) {
  if (!first) return html`<span class="unseen"><${Text} value=${path} /></span>`;
  const what = role ? html`${role}: <${Text} value=${holders[0].member} />` : capital(recipe);
  return html`<${PathLink} path=${path} /><div class="note">${what} · ${waiting || "none"} waiting</div>`;
}

function State({ lock: { path }, state, tone, unlisted }) {
  const rest =
    unlisted > 0 && html`<div class="note"><a href=${link("locks", { path })}>and ${count(unlisted)} more</a></div>`;
  return html`<${Badge} tone=${tone}>${state}<//>${rest}`;
}

const WHO = [
  { title: "Lock", kind: "wide free", cell: Name },
  { title: "State", kind: "double", cell: State },
  { title: "Mode", cell: ({ kind }) => capital(kind ?? "") },
  { title: "Requested", cell: ({ since_ms }) => ago(since_ms) },
];
const CLIENT = [
  { title: "Session", kind: "double", cell: ({ name, session }) => name && html`<${SessionLink} id=${session} />` },
  {
    title: "Client",
    kind: "double free",
    cell(row) {
      if (row.last_client) return html`<${Client} ...${row.last_client} /> <${Badge} tone="warning">Disconnected<//>`;
      return row.address ? html`<${Client} ...${row} />` : row.name && html`<span class="muted">unknown</span>`;
    },
  },
];
// Recipes write their host into the znode. Without such a text, the znode is shown by its name.
// The leader of an application and its candidates are shown by their names in that application.
const DATA = {
  title: "Data or znode",
  kind: "double free",
  cell({ lock, member, identity, name = "" }) {
    const text = lock.role ? member : identity;
    return text && !text.includes("\ufffd")
      ? html`<span title=${visible(name)}><${Text} value=${text} /></span>`
      : html`<div class="cut mono muted" title=${visible(name)}><${Text} value=${name} /></div>`;
  },
};

/** Returns a row for each holder and waiter of a lock, or one row for a free lock. `whole` lists all known waiters. */
function rowsOf(lock, whole) {
  const holders = lock.holders.map((holder) => ({ ...holder, state: "Holding", tone: "good" }));
  const queue = lock.waiters
    .slice(0, whole ? undefined : FEW_WAITERS)
    .map((waiter, index) => ({ ...waiter, state: lock.ordered ? `Waiting, no. ${index + 1}` : "Waiting" }));
  const rows = holders.length || queue.length ? [...holders, ...queue] : [{ state: "Free" }];
  rows.at(-1).unlisted = lock.waiting - queue.length;
  return rows.map((row, index) => ({ ...row, lock, first: index === 0, key: `${lock.path}/${index}` }));
}

export function Locks({ me, parameters: { path } }) {
  const result = useApi("locks", { path }, { every: path ? 2000 : 5000 });
  const search = html`
    <${Search} label="Path of a lock" value=${path} live=${false} onSearch=${(text) => amend({ path: text })} />
  `;
  const clients = (standalone) => (me.may_read_sessions ? [...CLIENT, ...serverColumn({ standalone })] : []);
  const list = ({ locks, truncated, standalone, silent_members }) => html`
    <${Silent} members=${silent_members} />
    ${truncated && html`<${Notice}>There may be more locks than these. Enter the path of a lock to see it.<//>`}
    ${
      locks.length > 0 &&
      html`
        <${Card} kind="locks">
          <${Table} label="Locks" columns=${[...WHO, ...clients(standalone), DATA]} rowKey=${({ key }) => key}
            rows=${locks.filter((lock) => !lock.part_of).flatMap((lock) => rowsOf(lock, Boolean(path)))} />
        <//>
      `
    }
    ${
      !locks.length &&
      html`
        <${Card}>
          <${Empty} icon="locks" title="No lock found">
            This page has the locks that you can reach in the tree. Enter the path of any other lock that you may read.
            A lock or an election is a znode with ephemeral sequential children, as created by Curator and kazoo,
            or one ephemeral znode with a name such as <code>leader</code>.
            The leaders of Kafka, Solr, HBase, BookKeeper, Helix, Hadoop and Patroni are also shown here.
          <//>
        <//>
      `
    }
  `;
  return html`
    <${Page} title="Locks" about="Lock holders, election leaders and waiting sessions." actions=${search}>
      <${Loaded} result=${result}>${list}<//>
    <//>
  `;
}
