// The changes of a znode with their authors, and the difference between two versions.

import { get } from "../../lib/api.js";
import { readable } from "../../lib/bytes.js";
import { bytes, moment } from "../../lib/format.js";
import { html, useState } from "../../lib/libraries.js";
import { useLoad, useScan } from "../../lib/load.js";
import { Diff } from "../../parts/diff.js";
import { Icon } from "../../parts/icon.js";
import { Client, SessionLink } from "../../parts/links.js";
import { Empty, Loaded, More } from "../../parts/states.js";
import { Text } from "../../parts/text.js";

const OPERATIONS = {
  create: "Created",
  setData: "Data set",
  setAcl: "ACL set",
  delete: "Deleted",
  reconfig: "Reconfigured",
};
const hasData = ({ op }) => op !== "setAcl" && op !== "delete";
const zxidBefore = (zxid) => `0x${(BigInt(zxid) - 1n).toString(16)}`;

function Comparison({ path, change, others }) {
  const [from, setFrom] = useState("");

  async function load() {
    const after = await get("history/znode", { path, zxid: change.zxid });
    if (!from && change.op === "create") return [{}, after];
    const before = await get("history/znode", { path, zxid: from || zxidBefore(change.zxid) }).catch(
      (error) => {
        if (error.code === "no_history" || error.code === "no_auth") return { unknown: true };
        throw error;
      },
    );
    return [before, after];
  }

  const result = useLoad(from, load, { keep: true });
  const option = (other) =>
    html`<option value=${other.zxid}>version ${other.version}, ${moment(other.time_ms)}</option>`;
  const omitted = html`<p class="note">There is no comparison, because the history omits a value (history.omit).</p>`;
  const diff = ([before, after]) => html`
    ${before.unknown && html`<p class="note">The earlier version is not in the history, or you do not have permission to read it.</p>`}
    ${[before, after].some((side) => (side.decompressed ?? side).truncated) && html`<p class="note">Only the beginning of the data is compared.</p>`}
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

function Change({ path, change, changes, open, onToggle }) {
  const others = changes.filter((other) => other.zxid !== change.zxid && hasData(other));
  return html`
    <li>
      <button type="button" class="change" aria-expanded=${open} onClick=${onToggle}>
        <${Icon} name="right" />
        <span><b>${OPERATIONS[change.op] ?? change.op}</b>${hasData(change) && html` <span class="muted">version ${change.version} · ${bytes(change.size)}${change.omitted && " · omitted"}</span>`}</span>
        <span class="author">${change.cause ? html`<${Text} value=${change.cause} />` : html`<${Client} ...${change} />`}</span>
        <time>${moment(change.time_ms)}</time>
      </button>
      ${
        open &&
        html`
        <div class="change-body">
          ${change.op !== "setAcl" && html`<${Comparison} path=${path} change=${change} others=${others} />`}
          <p class="note">zxid <span class="mono">${change.zxid}</span>${change.session && html` · session <${SessionLink} id=${change.session} />`}</p>
        </div>
      `
      }
    </li>
  `;
}

/** `revision` is that of the znode now. The list stays as it is until the user asks for newer changes. */
export function History({ path, revision }) {
  const [shown, setShown] = useState(revision);
  const [opened, setOpened] = useState(0);
  const scan = useScan("history", { path }, "changes", shown);
  const refresh = () => {
    setShown(revision);
    setOpened(0);
  };
  const item = (change, index, changes) => html`
    <${Change} key="${change.zxid} ${index}" path=${path} change=${change} changes=${changes} open=${index === opened}
      onToggle=${() => setOpened(index === opened ? null : index)} />
  `;
  const list = (changes) => html`
    ${shown !== revision && html`<div class="toolbar"><button type="button" class="button" onClick=${refresh}>Show newer changes</button></div>`}
    ${
      changes.length
        ? html`<ol class="changes">${changes.map(item)}</ol>`
        : html`<${Empty} icon="slow" title="No changes recorded">No changes to this znode were found in this server's history${scan.more && " so far"}.<//>`
    }
    <${More} scan=${scan} title="Show older changes" />
  `;
  return html`<${Loaded} result=${scan}>${list}<//>`;
}
