// Changes the ACL of a znode, if the ACL still has the version that the user began with.

import { get, send } from "../../lib/api.js";
import { count, plural } from "../../lib/format.js";
import { html, useRef, useState } from "../../lib/libraries.js";
import { useApi } from "../../lib/load.js";
import { Confirm } from "../../parts/dialog.js";
import { IconButton } from "../../parts/icon.js";
import { Badge, Notice } from "../../parts/layout.js";
import { Loaded } from "../../parts/states.js";
import { Table } from "../../parts/table.js";
import { Text, visible } from "../../parts/text.js";

export const PERMISSIONS = { c: "create", d: "delete", r: "read", w: "write", a: "admin" };
const FIXED_IDS = { world: "anyone", auth: "" };
const EXAMPLES = { auth: "your own login", digest: "user, or user:hash", ip: "10.0.0.0/8", x509: "CN=name,O=Example" };
const COLUMNS = [
  { title: "Scheme", cell: ({ scheme }) => html`<${Text} value=${scheme} />` },
  { title: "ID", kind: "double free", cell: ({ id }) => html`<span class="mono"><${Text} value=${id} /></span>` },
  {
    title: "Permissions",
    kind: "wide",
    cell: ({ perms }) =>
      html`<span class="badges">${[...perms].map((letter) => html`<${Badge}>${PERMISSIONS[letter]}<//>`)}</span>`,
  },
];

export const AclTable = ({ label, acl }) => html`<${Table} label=${label} columns=${COLUMNS} rows=${acl} />`;

/** An ACL with one entry in each line, for a comparison. */
export const aclText = (acl) => acl.map(({ scheme, id, perms }) => visible(`${scheme}:${id}:${perms}`)).join("\n");

/** Who gains or loses which permissions. `total` counts the grants that the server has not listed too. */
export function Grants({ grants, total = grants.length, verb }) {
  const grant = ({ scheme, id, perms, znodes }) => html`
    <li>
      <span class="mono"><${Text}
        value=${`${scheme}:${id}`} /></span> ${verb} ${[...perms].map((letter) => PERMISSIONS[letter]).join(", ")}
      ${znodes && ` at ${plural(znodes, "znode")}`}
    </li>
  `;
  return html`
    <ul>${grants.map(grant)}${total > grants.length && html`<li>and ${count(total - grants.length)} more</li>`}</ul>
  `;
}

const takesPassword = ({ scheme, id }) => scheme === "digest" && !id.includes(":");

/** The entries as the API takes them. */
export const sent = (entries) =>
  entries.map(({ password, ...entry }) => (takesPassword(entry) ? { ...entry, password } : entry));

/** An entry to be filled in, with the scheme of the user's own login. */
export function newEntry(me, schemes) {
  const scheme = me.identities.find((one) => schemes.includes(one.scheme))?.scheme ?? "auth";
  return { scheme, id: "", perms: "r" };
}

function Entry({ entry, number, schemes, asksPassword, onChange, onRemove }) {
  const { scheme, id, perms, password = "" } = entry;
  const toggle = (letter) =>
    Object.keys(PERMISSIONS)
      .filter((one) => perms.includes(one) !== (one === letter))
      .join("");
  const choose = ({ target: { value } }) =>
    onChange({ scheme: value, id: FIXED_IDS[value] ?? (Object.hasOwn(FIXED_IDS, scheme) ? "" : id) });
  const box = ([letter, name]) => html`
    <label class="inline">
      <input type="checkbox" checked=${perms.includes(letter)} onChange=${() => onChange({ perms: toggle(letter) })} />
      ${name}
    </label>
  `;
  return html`
    <div class="acl-entry" role="group" aria-label="Entry ${number}">
      <span class="note">${number}</span>
      <select aria-label="Scheme" value=${scheme} onChange=${choose}>
        ${[...new Set([...schemes, scheme])].map((name) => html`<option value=${name}>${visible(name)}</option>`)}
      </select>
      <div class="acl-id">
        <input class="mono" aria-label="ID" value=${id} placeholder=${EXAMPLES[scheme] ?? "user or @group"}
          readonly=${Object.hasOwn(FIXED_IDS, scheme)} onInput=${({ target }) => onChange({ id: target.value })}
          autocomplete="off" autocapitalize="off" spellcheck=${false} />
        ${
          asksPassword &&
          takesPassword(entry) &&
          html`<input type="password" aria-label="Password" placeholder="password" value=${password}
            autocomplete="new-password" onInput=${({ target }) => onChange({ password: target.value })} />`
        }
      </div>
      <${IconButton} label="Remove entry ${number}" icon="close" title="Remove" onClick=${onRemove} />
      ${
        visible(id) !== id &&
        html`<p class="note">The ID has invisible characters: <span class="mono"><${Text} value=${id} /></span></p>`
      }
      <div class="acl-permissions">${Object.entries(PERMISSIONS).map(box)}</div>
    </div>
  `;
}

/** The fields of some entries, and the button that adds one. */
export function Entries({ entries, schemes, me, asksPassword = true, onChange }) {
  const add = useRef();

  function remove(index) {
    onChange(entries.toSpliced(index, 1));
    add.current.focus();
  }

  const fields = (entry, index) => html`
    <${Entry} entry=${entry} number=${index + 1} schemes=${schemes} asksPassword=${asksPassword}
      onRemove=${() => remove(index)}
      onChange=${(change) => onChange(entries.with(index, { ...entry, ...change }))} />
  `;
  return html`
    <div>${entries.map(fields)}</div>
    <div>
      <button type="button" class="button" ref=${add} onClick=${() => onChange([...entries, newEntry(me, schemes)])}>
        Add entry
      </button>
    </div>
  `;
}

export function AclEditor({ path, me, onDone, onClose }) {
  const base = useApi("acl", { path });
  const [edited, setEdited] = useState(null);
  const [current, setCurrent] = useState(null);
  const [lockout, setLockout] = useState(null);
  const entries = edited ?? base.data?.acl;

  function edit(changed) {
    setEdited(changed);
    setLockout(null);
  }

  async function save() {
    const { aversion, czxid } = current ?? base.data;
    try {
      await send("PUT", "acl", { path, czxid }, { acl: sent(entries), aversion, force: Boolean(lockout) });
    } catch (error) {
      if (error.code === "lockout") {
        setLockout(error.message);
        return false;
      }
      if (error.code !== "bad_version") throw error;
      // The other change may be an earlier attempt, whose answer was lost.
      const present = await get("acl", { path });
      if (aclText(present.acl) !== aclText(entries)) {
        setCurrent(present);
        return false;
      }
    }
    return onDone();
  }

  const form = ({ schemes }) => html`
    ${
      current &&
      html`
        <${Notice} tone="warning" role="alert" title="Not saved: the ACL was changed while you were editing it">
          The present ACL follows, and your entries are kept below it.
        <//>
        <${AclTable} label="The present ACL" acl=${current.acl} />
      `
    }
    <${Entries} entries=${entries} schemes=${schemes} me=${me} onChange=${edit} />
    ${
      lockout &&
      html`
        <${Notice} tone="warning" role="alert" title="Not saved: you would lock yourself out">
          ${lockout} Only the superuser or a user with the admin permission could undo that.
        <//>
      `
    }
  `;
  const verb = lockout ? "Save anyway" : current ? "Overwrite" : "Save";
  return html`
    <${Confirm} title="Edit the ACL" kind="wide" verb=${verb} tone=${verb === "Save" ? "primary" : "danger"}
      disabled=${!entries?.length} onConfirm=${save} onClose=${onClose}>
      <p>The ACL of <span class="mono"><${Text} value=${path} /></span> does not apply to its children.</p>
      <${Loaded} result=${base}>${form}<//>
    <//>
  `;
}

/** The button for a znode that the user may not read, if the user may change its ACL. */
export function RepairAcl({ path, open }) {
  return useApi("acl", { path }).data?.may_administer && open(AclEditor, "Edit ACL");
}
