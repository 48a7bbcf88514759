// The dialogs that export, copy and delete a subtree, and their buttons.

import { get, send } from "../../lib/api.js";
import { bytes, count, plural } from "../../lib/format.js";
import { html, useLayoutEffect, useMemo, useRef, useState } from "../../lib/libraries.js";
import { useApi, useLoad } from "../../lib/load.js";
import { nameOf } from "../../lib/paths.js";
import { go } from "../../lib/router.js";
import { Confirm } from "../../parts/dialog.js";
import { Alert, Notice } from "../../parts/layout.js";
import { Loaded } from "../../parts/states.js";
import { Message, Text, visible } from "../../parts/text.js";
import { RepairAcl } from "./acl.js";

const NAMED = 5;
const KEEP_FILE_MS = 60000;
const mono = (text) => html`<span class="mono"><${Text} value=${text} /></span>`;

/** A notice about the znodes of a { count, paths }, unless there are none. */
export function Some({ some, tone = "warning", title, children }) {
  const paths = some.paths.slice(0, NAMED);
  return (
    some.count > 0 &&
    html`
      <${Notice} tone=${tone} title=${title}>
        ${children}
        <ul>
          ${paths.map((path) => html`<li>${mono(path)}</li>`)}
          ${some.count > paths.length && html`<li>and ${count(some.count - paths.length)} more</li>`}
        </ul>
      <//>
    `
  );
}

/** As Loaded, but a refusal is only a notice, because a new attempt would not change it. */
function Planned({ result, children }) {
  const { error } = result;
  if (!error || error.temporary) return html`<${Loaded} result=${result}>${children}<//>`;
  return html`<${Alert} error=${error} />`;
}

function Export({ path, onClose }) {
  const result = useApi("subtree/export", { path });
  const file = useMemo(() => result.data && new Blob([result.data.file]), [result.data]);

  function download() {
    const name = path === "/" ? "root" : nameOf(path).replace(/[^\p{L}\p{N}_.-]+/gu, "_");
    const href = URL.createObjectURL(file);
    Object.assign(document.createElement("a"), { href, download: `${name}.jsonl` }).click();
    setTimeout(URL.revokeObjectURL, KEEP_FILE_MS, href);
  }

  const summary = ({ znodes, left_out }) => html`
    <p>
      The file has ${plural(znodes, "znode")} with data and
      ACLs (${bytes(file.size)}). <code>zkd subtree import</code> reads it.
    </p>
    <${Some} some=${left_out} title="${plural(left_out.count, "znode")} left out">
      The file lacks what you may not read, and everything below it.
    <//>
  `;
  return html`
    <${Confirm} title="Export this subtree" verb="Download" tone="primary" disabled=${!file} onConfirm=${download}
      onClose=${onClose}>
      <p>${mono(path)}</p>
      <${Planned} result=${result}>${summary}<//>
    <//>
  `;
}

function Duplicate({ path, onDone, onClose }) {
  const field = useRef();

  async function copy() {
    const to = field.current.value;
    await send("POST", "subtree/copy", { path }, { to });
    onDone();
    go("tree", { path: to });
  }

  return html`
    <${Confirm} title="Duplicate this subtree" verb="Duplicate" tone="primary" onConfirm=${copy} onClose=${onClose}>
      <p>
        Copies ${mono(path)} and everything below it, with data, ACLs and sequence counters.
        Ephemeral znodes are skipped.
      </p>
      <label>
        New path<input ref=${field} class="mono" defaultValue="${path}-copy" autofocus autocomplete="off"
          autocapitalize="off" spellcheck=${false} />
      </label>
    <//>
  `;
}

function Typed({ wanted, value, onInput }) {
  const field = useRef();
  useLayoutEffect(() => field.current.focus(), []);
  return html`
    <label>
      <span>Type ${mono(wanted)} to confirm</span>
      <input ref=${field} class="mono" value=${value} onInput=${({ target }) => onInput(target.value)}
        autocomplete="off" autocapitalize="off" spellcheck=${false} />
    </label>
  `;
}

/** Warns of what the plan of a deletion says against an undo. */
export function Irreversible({ obstacles }) {
  return (
    obstacles.length > 0 &&
    html`
      <${Notice} tone="warning" title="You may be unable to undo this">
        <ul>${obstacles.map((text) => html`<li><${Message} value=${text} /></li>`)}</ul>
      <//>
    `
  );
}

function Delete({ path, onDone, onDeleted, onClose }) {
  const [round, setRound] = useState(1);
  const result = useLoad(round, () => get("subtree/deletion", { path }));
  const [typed, setTyped] = useState("");
  const [deleted, setDeleted] = useState(0);
  const [work] = useState(() => new AbortController());
  useLayoutEffect(() => () => work.abort(), []);
  const plan = result.data;
  const wanted = visible(nameOf(path));

  async function remove() {
    try {
      for (let complete = false; !complete;) {
        if (work.signal.aborted) return;
        const step = await send("DELETE", "subtree", { path, zxid: plan.zxid });
        setDeleted((last) => last + step.deleted);
        complete = step.complete;
      }
    } catch (error) {
      setTyped("");
      setDeleted(0);
      setRound(round + 1);
      throw error;
    } finally {
      onDone();
    }
    if (!work.signal.aborted) onDeleted();
  }

  const summary = ({ znodes, bytes: size, ephemerals, sessions, forbidden, undo_obstacles }) =>
    forbidden.count
      ? html`
        <${Some} some=${forbidden} tone="critical" title="You cannot delete this subtree">
          The ACLs do not let you read and delete ${plural(forbidden.count, "znode")}:
        <//>
      `
      : html`
        <p>
          This deletes <b>${plural(znodes, "znode")}</b> with ${bytes(size)} of data.
          Clients that watch them are notified.
        </p>
        <${Some} some=${ephemerals}
          title="${plural(ephemerals.count, "ephemeral znode")} of ${plural(sessions, "session")}">
          Clients lose these locks and registrations, and may not notice it. An undo does not restore them.
        <//>
        <${Irreversible} obstacles=${undo_obstacles} />
        <${Typed} wanted=${wanted} value=${typed} onInput=${setTyped} />
        ${deleted > 0 && html`<p class="note" role="status">Deleted ${count(deleted)} of ${count(znodes)}…</p>`}
      `;
  return html`
    <${Confirm} title="Delete this subtree?" verb="Delete subtree" disabled=${!plan || typed !== wanted}
      onConfirm=${remove} onClose=${onClose}>
      <p>${mono(path)}</p>
      <${Planned} result=${result}>${summary}<//>
    <//>
  `;
}

/** The buttons for the subtree at `path`. `result` is the load of its znode, and `open` makes a dialog's button. */
export function SubtreeTools({ path, result: { data: znode, error }, me, open }) {
  const mayChange = me.may_write && znode && !/^\/(zookeeper(\/|$)|$)/.test(path);
  return html`
    ${znode && open(Export, "Export")}
    ${mayChange && znode.kind !== "ephemeral" && open(Duplicate, "Duplicate")}
    ${mayChange && znode.stat.num_children > 0 && open(Delete, "Delete subtree", "risky")}
    ${me.may_write && error?.code === "no_auth" && html`<${RepairAcl} path=${path} open=${open} />`}
  `;
}
