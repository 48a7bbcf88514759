// The changes of a znode with their authors, the difference between two versions, and their restore.

import { get, send } from "../../lib/api.js";
import { readable } from "../../lib/bytes.js";
import { bytes, MISSING, moment } from "../../lib/format.js";
import { html, useEffect, useRef, useState } from "../../lib/libraries.js";
import { useLoad, useScan } from "../../lib/load.js";
import { Diff } from "../../parts/diff.js";
import { Icon } from "../../parts/icon.js";
import { Client, SessionLink } from "../../parts/links.js";
import { Empty, Loaded, More } from "../../parts/states.js";
import { Message, Text } from "../../parts/text.js";
import { aclText } from "./acl.js";
import { useRestore, zxidBefore } from "./restore.js";

export const OPERATIONS = {
  create: "Created",
  setData: "Data set",
  setAcl: "ACL set",
  delete: "Deleted",
  reconfig: "Reconfigured",
};
const PATIENCE_MS = 60000;
const hasData = ({ op }) => op !== "setAcl" && op !== "delete";
const isHidden = ({ code }) => code === "no_history" || code === "no_auth";
const orUnknown = (error) => (isHidden(error) ? { unknown: error.message } : Promise.reject(error));

/** Who made a change, and its cause if it had one. `wrap` may put the client into a control. */
export function Author({ change, wrap = (client) => client }) {
  const { user, address, cause, session, author_unknown } = change;
  const client =
    user || address
      ? wrap(html`<${Client} ...${change} />`)
      : author_unknown && html`<span class="muted">${session ? "author unknown" : "author not shown"}</span>`;
  const why = cause && html`<span class=${client ? "muted" : ""}>${client && " · "}<${Text} value=${cause} /></span>`;
  return client || why ? html`${client}${why}` : MISSING;
}

function AclComparison({ path, change }) {
  const at = (zxid) => get("history/acl", { path, zxid }).catch(orUnknown);
  const result = useLoad(change.zxid, () => Promise.all([zxidBefore(change.zxid), change.zxid].map(at)));
  const text = ({ acl = [] }) => aclText(acl);
  const diff = ([before, after]) => html`
    ${
      !(before.acl && after.acl) &&
      html`<p class="note">One of the ACLs is not in the history, or you do not have permission to read it.</p>`
    }
    ${
      text(before) !== text(after)
        ? html`<${Diff} label="Difference of the ACL" before=${text(before)} after=${text(after)} />`
        : after.acl &&
          html`
            <p class="note">
              The ACL is the same, except perhaps for password hashes: <span class="mono"><${Text}
                value=${text(after).replaceAll("\n", ", ")} /></span>
            </p>
          `
    }
  `;
  return html`<${Loaded} result=${result}>${diff}<//>`;
}

function Comparison({ path, change, others }) {
  const [from, setFrom] = useState("");
  const at = (zxid) => send("GET", "history/znode", { path, zxid }, undefined, PATIENCE_MS);

  async function load() {
    const after = await at(change.zxid);
    if (!from && change.op === "create") return [{}, after];
    const before = await at(from || zxidBefore(change.zxid)).catch(orUnknown);
    return [before, after];
  }

  const result = useLoad(from, load, { keep: true });
  const option = (other) =>
    html`<option value=${other.zxid}>version ${other.version}, ${moment(other.time_ms)}</option>`;
  const omitted = html`<p class="note">There is no comparison, because the history omits a value (history.omit).</p>`;
  const diff = ([before, after]) => html`
    ${
      before.unknown &&
      html`<p class="note">The earlier version cannot be shown. <${Message} value=${before.unknown} /></p>`
    }
    ${
      [before, after].some((side) => (side.decompressed ?? side).truncated) &&
      html`<p class="note">Only the beginning of the data is compared.</p>`
    }
    <${Diff} label="Difference" before=${readable(before)} after=${readable(after)} />
  `;
  return html`
    <label class="inline">
      Compared with
      <select value=${from} onChange=${({ target }) => setFrom(target.value)}>
        <option value="">the previous state</option>
        ${others.map(option)}
      </select>
    </label>
    <${Loaded} result=${result}>${(sides) => (sides.some((side) => side.omitted) ? omitted : diff(sides))}<//>
  `;
}

function Change({ path, change, changes, open, onToggle, onRestore }) {
  const isDeletion = change.op === "delete";
  // A deleted znode returns with both its data and its ACL.
  const isWhole = isDeletion || changes[0].op === "delete";
  const op = isWhole ? undefined : change.op === "setAcl" ? "setAcl" : "setData";
  const offersParts = !isWhole && change.op === "create";
  const restore = () => onRestore({ path, zxid: isDeletion ? zxidBefore(change.zxid) : change.zxid, op, offersParts });
  const others = changes.filter((other) => other.zxid !== change.zxid && hasData(other));
  return html`
    <li>
      <button type="button" class="change" aria-expanded=${open} onClick=${onToggle}>
        <${Icon} name="right" />
        <span>
          <b>${OPERATIONS[change.op] ?? change.op}</b>
          ${
            hasData(change) &&
            html` <span class="muted">version ${change.version} · ${bytes(change.size)}
              ${change.omitted && " · omitted"}</span>`
          }
        </span>
        <span class="author"><${Author} change=${change} /></span>
        <time>${moment(change.time_ms)}</time>
      </button>
      ${
        open &&
        html`
          <div class="change-body">
            <${change.op === "setAcl" ? AclComparison : Comparison} path=${path} change=${change} others=${others} />
            ${change.author_unknown && html`<p class="note"><${Message} value=${change.author_unknown} /></p>`}
            <p class="note">
              zxid <span class="mono">${change.zxid}</span>
              ${change.session && html` · session <${SessionLink} id=${change.session} />`}
              ${change.server && ` · through server ${change.server}`}
            </p>
            ${
              onRestore &&
              !change.omitted &&
              change.op !== "reconfig" &&
              html`
                <div>
                  <button type="button" class="button" onClick=${restore}>
                    ${isDeletion ? "Restore this znode…" : "Restore this version…"}
                  </button>
                </div>
              `
            }
          </div>
        `
      }
    </li>
  `;
}

/** The changes that `scan` has found, and the `notes` that are not empty. `title` and `none` describe an empty list. */
export function ChangeList({ scan, kind = "", item, title = "No changes found", none, notes }) {
  const note = (text) => text && html`<p class="note"><${Message} value=${text} /></p>`;
  return html`
    ${
      scan.data.length
        ? html`<ol class="changes ${kind}">${scan.data.map(item)}</ol>`
        : html`<${Empty} icon="slow" title=${title}>${none}${scan.more && " so far"}.<//>`
    }
    <${More} scan=${scan} title="Show older changes" />
    ${notes.some(Boolean) && html`<div class="remarks">${notes.map(note)}</div>`}
  `;
}

/** `revision` is that of the znode now. The list stays as it is until the user asks for newer changes. */
export function History({ path, revision, me, onChange }) {
  const [shown, setShown] = useState(revision);
  const [opened, setOpened] = useState(0);
  const { ask, view, restores } = useRestore(path, me, onChange);
  const scan = useScan("history", { path }, "changes", shown);
  const refresh = () => {
    setShown(revision);
    setOpened(0);
  };
  // The user's own restore is shown as soon as the znode has it.
  const awaited = useRef(0);
  useEffect(() => {
    if (awaited.current === restores || shown === revision) return;
    awaited.current = restores;
    refresh();
  }, [revision, restores]);
  const item = (change, index, changes) => html`
    <${Change} key="${change.zxid} ${index}" path=${path} change=${change} changes=${changes} open=${index === opened}
      onToggle=${() => setOpened(index === opened ? null : index)}
      onRestore=${me.may_write && (index > 0 || change.op === "delete" || shown !== revision) && ask} />
  `;
  const list = () => html`
    ${
      shown !== revision &&
      html`
        <div class="toolbar"><button type="button" class="button" onClick=${refresh}>Show newer changes</button></div>
      `
    }
    <${ChangeList} scan=${scan} item=${item} none="The history has no changes to this znode that you may see"
      notes=${[scan.page?.earlier_changes]} />
  `;
  return html`${view}<${Loaded} result=${scan}>${list}<//>`;
}
