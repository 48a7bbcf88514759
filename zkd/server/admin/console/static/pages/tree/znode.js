// One znode: its data, details and history, and the buttons that change it.

import { drafts, newChildOf } from "../../lib/drafts.js";
import { ago, bytes, capital, plural } from "../../lib/format.js";
import { html, useEffect, useState } from "../../lib/libraries.js";
import { useApi } from "../../lib/load.js";
import { nameOf } from "../../lib/paths.js";
import { amend, go } from "../../lib/router.js";
import { Choice } from "../../parts/controls.js";
import { Badge } from "../../parts/layout.js";
import { SessionLink } from "../../parts/links.js";
import { Empty, Loaded, Loading } from "../../parts/states.js";
import { Text } from "../../parts/text.js";
import { Create, Delete } from "./changes.js";
import { Data } from "./data.js";
import { Details } from "./details.js";
import { History } from "./history.js";
import { SubtreeTools } from "./subtree.js";
import { SubtreeChanges } from "./subtree-changes.js";

const TABS = [
  ["data", "Data"],
  ["details", "Stat and ACL"],
  ["history", "History"],
  ["changes", "Changes"],
];

function Summary({ znode: { stat } }) {
  const children = stat.num_children > 0 && ` · ${plural(stat.num_children, "child", "children")}`;
  return html`
    <p class="note">
      Version ${stat.version} · ${bytes(stat.data_length)}
      ${children}
      ${stat.mtime > 0 && ` · changed ${ago(stat.mtime)}`}
      ${stat.ephemeral_owner && html` · owned by <${SessionLink} id=${stat.ephemeral_owner} />`}
    </p>
  `;
}

function Missing() {
  const find = html`
    <button type="button" class="button" onClick=${() => amend({ tab: "changes" })}>Show its changes</button>
  `;
  return html`
    <${Empty} icon="search" title="This znode does not exist" action=${find}>
      If it was deleted, its changes have the deletion. They are shown to users who may delete znodes here.
    <//>
  `;
}

/** `afterDeletion` has the parameters of the page that follows a deletion of the znode. */
export function Znode({ path, tab, me, afterDeletion, onChange }) {
  const result = useApi("znode", { path }, { every: 5000 });
  const [dialog, setDialog] = useState(null);
  const { data: znode, error } = result;
  const shown = TABS.some(([name]) => name === tab) ? tab : "data";
  const changed = () => {
    result.reload();
    onChange();
  };
  const deleted = () => go("tree", afterDeletion);
  // The dialogs belong to this component, so that they stay open if the znode is deleted or closed.
  const open = (view, title, kind = "") => html`
    <button type="button" class="button ${kind}" onClick=${() => setDialog({ view, znode })}>${title}</button>
  `;
  const mayCreate = me.may_write && znode?.allowed.includes("c") && znode.kind !== "ephemeral";
  const mayDelete = me.may_write && znode && path !== "/" && znode.stat.num_children === 0;

  useEffect(() => {
    if (mayCreate && drafts.has(newChildOf(path))) setDialog({ view: Create, znode });
  }, [path, mayCreate]);

  function content() {
    if (shown === "history" && (znode || error))
      return html`
        <${History} path=${path} revision=${znode && `${znode.stat.mzxid} ${znode.stat.aversion}`} me=${me}
          onChange=${changed} />
      `;
    if (shown === "changes") return html`<${SubtreeChanges} path=${path} me=${me} onChange=${changed} />`;
    if (!znode && !error) return html`<${Loading} />`;
    const absent = error?.code === "no_node" ? html`<${Missing} />` : null;
    const loaded = (view) => absent ?? html`<${Loaded} result=${result}>${view}<//>`;
    if (shown === "data")
      return html`<${Data} path=${path} result=${result} loaded=${loaded} me=${me} onChange=${changed} />`;
    return loaded(() => html`<${Details} znode=${znode} me=${me} open=${open} />`);
  }

  return html`
    <section class="card znode" aria-label="Znode">
      <div class="headline znode-head">
        <div>
          <h2>
            <span class="mono"><${Text}
              value=${nameOf(path)} /></span> ${
                znode &&
                html`
                  <${Badge} tone=${znode.kind === "persistent" ? "" : "accent"}>
                    ${znode.kind === "ttl" ? "TTL" : capital(znode.kind)}
                  <//>
                `
              }
          </h2>
          ${znode && html`<${Summary} znode=${znode} />`}
        </div>
        <div class="actions">
          ${mayCreate && open(Create, "New child")}
          <${SubtreeTools} path=${path} result=${result} me=${me} open=${open} />
          ${mayDelete && open(Delete, "Delete", "risky")}
        </div>
      </div>
      <${Choice} kind="tabs" label="About the znode" options=${TABS} value=${shown}
        onChange=${(value) => amend({ tab: value === "data" ? null : value })} />
      ${content()}
      ${
        dialog &&
        html`
          <${dialog.view} path=${path} znode=${dialog.znode} me=${me} onDone=${changed} onDeleted=${deleted}
            onClose=${() => setDialog(null)} />
        `
      }
    </section>
  `;
}
