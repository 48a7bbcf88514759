// Who holds each lock, and who waits for it.

import { ago, capital, plural } from "../lib/format.js";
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
const WHO = [
  {
    title: "State",
    cell: ({ waits }) => (waits ? html`<${Badge}>${waits}<//>` : html`<${Badge} tone="good">Holding<//>`),
  },
  { title: "Mode", cell: ({ kind }) => capital(kind ?? "") },
  { title: "Requested", cell: ({ since_ms }) => ago(since_ms) },
];
const CLIENT = [
  { title: "Session", kind: "double", cell: ({ session }) => html`<${SessionLink} id=${session} />` },
  {
    title: "Client",
    kind: "double free",
    cell: (row) => (row.address ? html`<${Client} ...${row} />` : html`<span class="muted">unknown</span>`),
  },
];
// Recipes write their host into the znode. Without such a text, the znode is shown by its name.
const DATA = {
  title: "Data or znode",
  kind: "double free",
  cell: ({ identity, name }) =>
    identity && !identity.includes("\ufffd")
      ? html`<span title=${visible(name)}><${Text} value=${identity} /></span>`
      : html`<div class="cut mono muted" title=${visible(name)}><${Text} value=${name} /></div>`,
};
// The leader of an application and its candidates are shown by their names in that application.
const MEMBER = {
  title: "Member",
  kind: "double free",
  cell: ({ member, name }) => html`<${Text} value=${member ?? name} />`,
};

function Lock({ lock: { path, recipe, role, ordered, holders, waiters, waiting }, whole, clients }) {
  const queue = waiters
    .slice(0, whole ? undefined : FEW_WAITERS)
    .map((waiter, index) => ({ ...waiter, waits: ordered ? `Waiting, no. ${index + 1}` : "Waiting" }));
  const what = role ? html`${role}: <${Text} value=${holders[0].member} />` : capital(recipe);
  const rest = `${plural(waiting - queue.length, "more session")} waiting`;
  return html`
    <${Card} kind="lock" title=${html`<${PathLink} path=${path} />`}
      actions=${html`<span class="note">${what} · ${waiting || "none"} waiting</span>`}>
      ${
        holders.length || queue.length
          ? html`
            <${Table} label="Lock ${visible(path)}" columns=${[...WHO, ...clients, role ? MEMBER : DATA]}
              rows=${[...holders, ...queue]} rowKey=${({ name, waits }) => `${waits}/${name}`} />
          `
          : html`<p class="muted padded">This lock is free.</p>`
      }
      ${
        waiting > queue.length &&
        html`<div class="card-foot">${whole ? rest : html`<a href=${link("locks", { path })}>${rest}</a>`}</div>`
      }
    <//>
  `;
}

export function Locks({ me, parameters: { path } }) {
  const result = useApi("locks", { path }, { every: path ? 2000 : 5000 });
  const search = html`
    <${Search} label="Path of a lock" value=${path} live=${false} onSearch=${(text) => amend({ path: text })} />
  `;
  const clients = (standalone) =>
    me.may_read_sessions ? [...CLIENT, ...serverColumn({ standalone }, { kind: "narrow" })] : [];
  const list = ({ locks, truncated, standalone, silent_members }) => html`
    <${Silent} members=${silent_members} />
    ${truncated && html`<${Notice}>There may be more locks than these. Enter the path of a lock to see it.<//>`}
    ${locks
      .filter((lock) => !lock.part_of)
      .map(
        (lock) => html`<${Lock} key=${lock.path} lock=${lock} whole=${Boolean(path)} clients=${clients(standalone)} />`,
      )}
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
