// The stat, ACL, quota and subtree size of a znode.

import { bytes, count, MISSING, milliseconds, moment, plural } from "../../lib/format.js";
import { html } from "../../lib/libraries.js";
import { useApi } from "../../lib/load.js";
import { Bar, Facts } from "../../parts/layout.js";
import { PathLink, SessionLink } from "../../parts/links.js";
import { Message } from "../../parts/text.js";
import { AclEditor, AclTable, PERMISSIONS } from "./acl.js";
import { SubtreeAclEditor } from "./subtree-acls.js";

const mono = (text) => html`<span class="mono">${text}</span>`;

function Subtree({ path }) {
  const { data, error } = useApi("subtree", { path });
  if (!data)
    return html`<span class="muted">${error ? html`<${Message} value=${error.message} />` : "counting…"}</span>`;
  const bound = data.complete ? "" : "at least ";
  return `${bound}${plural(data.znodes, "znode")}, ${bound}${bytes(data.bytes)}`;
}

function usage(title, used, limit, format) {
  const share = used / limit;
  return (
    limit != null && [
      title,
      html`
        ${format(used)} of ${format(limit)}
        <${Bar} share=${share} tone=${share >= 1 ? "critical" : share > 0.8 ? "warning" : ""} />
      `,
    ]
  );
}

function Quota({ quota, hidden }) {
  if (hidden) return html`<p class="muted padded">A quota applies to this znode, but you may not read it.</p>`;
  if (!quota) return html`<p class="muted padded">No quota applies to this znode.</p>`;
  const facts = [
    ["Set on", html`<${PathLink} path=${quota.path} />`],
    usage("Znodes, soft limit", quota.used_count, quota.count, count),
    usage("Znodes, hard limit", quota.used_count, quota.hard_count, count),
    usage("Data, soft limit", quota.used_bytes, quota.bytes, bytes),
    usage("Data, hard limit", quota.used_bytes, quota.hard_bytes, bytes),
  ];
  return html`<${Facts} facts=${facts} />`;
}

/** `open` makes the button of a dialog. */
export function Details({ znode: { path, stat, acl, quota, quota_hidden, ttl_ms, allowed }, me, open }) {
  const hasSubtree = stat.num_children > 0 && !/^\/zookeeper(\/|$)/.test(path);
  const facts = [
    ["Created", stat.ctime ? moment(stat.ctime) : MISSING],
    ["Changed", stat.mtime ? moment(stat.mtime) : MISSING],
    ["Subtree", stat.num_children ? html`<${Subtree} path=${path} />` : `1 znode, ${bytes(stat.data_length)}`],
    ...["czxid", "mzxid", "pzxid"].map((name) => [name, mono(stat[name])]),
    ...["version", "cversion", "aversion"].map((name) => [name, stat[name]]),
    ["Data", plural(stat.data_length, "byte")],
    ["Children", count(stat.num_children)],
    stat.ephemeral_owner && ["Ephemeral owner", html`<${SessionLink} id=${stat.ephemeral_owner} />`],
    ttl_ms != null && ["Time to live", milliseconds(ttl_ms)],
  ];
  return html`
    <h3 class="section">Stat</h3>
    <${Facts} facts=${facts} />
    <div class="headline section">
      <h3>
        ACL <span class="about">your permissions: ${[...allowed].map((letter) => PERMISSIONS[letter]).join(", ")}</span>
      </h3>
      ${
        me.may_write &&
        allowed.includes("a") &&
        html`
          <div class="actions">
            ${open(AclEditor, "Edit ACL")}
            ${hasSubtree && open(SubtreeAclEditor, "Edit subtree ACLs")}
          </div>
        `
      }
    </div>
    <${AclTable} label="ACL" acl=${acl} />
    <h3 class="section">Quota</h3>
    <${Quota} quota=${quota} hidden=${quota_hidden} />
  `;
}
