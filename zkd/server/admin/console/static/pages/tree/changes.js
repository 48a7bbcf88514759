// The dialogs that create and delete a znode.

import { send } from "../../lib/api.js";
import { fromText, toBase64 } from "../../lib/bytes.js";
import { drafts, newChildOf } from "../../lib/drafts.js";
import { html, useRef, useState } from "../../lib/libraries.js";
import { useApi, useLoad } from "../../lib/load.js";
import { childOf } from "../../lib/paths.js";
import { go } from "../../lib/router.js";
import { Confirm } from "../../parts/dialog.js";
import { Notice } from "../../parts/layout.js";
import { Loaded } from "../../parts/states.js";
import { Text } from "../../parts/text.js";
import { Irreversible } from "./subtree.js";

export function Create({ znode, onDone, onClose }) {
  const name = useRef();
  const view = useRef();
  const key = newChildOf(znode.path);
  const [draft, setDraft] = useState(drafts.get(key) ?? { name: "", text: "" });
  const editor = useLoad("editor", () => import("../../parts/code-field.js"));

  function keep(text) {
    drafts.set(key, { name: name.current.value, text });
    setDraft(drafts.get(key));
  }

  function close() {
    drafts.delete(key);
    onClose();
  }

  async function create() {
    if (!/^[^/]+$/.test(name.current.value)) throw new Error("Enter a name without a slash.");
    const path = childOf(znode.path, name.current.value);
    await send("POST", "znode", { path }, { data: toBase64(fromText(draft.text)) });
    drafts.delete(key);
    onDone();
    go("tree", { path });
  }

  const field = ({ CodeField }) =>
    html`<${CodeField} label="Data" path=${draft.name} text=${draft.text} view=${view} onInput=${keep} />`;
  return html`
    <${Confirm} title="New child" verb="Create" tone="primary" kind="wide" onConfirm=${create} onClose=${close}>
      <p>
        Creates a persistent znode under <span class="mono"><${Text} value=${znode.path} /></span>, with the same ACL.
      </p>
      <label>
        Name<input ref=${name} value=${draft.name} onInput=${() => keep(draft.text)} class="mono" autofocus
          autocomplete="off" autocapitalize="off" spellcheck=${false} />
      </label>
      <${Loaded} result=${editor}>${field}<//>
    <//>
  `;
}

export function Delete({ znode: { path, stat }, onDone, onDeleted, onClose }) {
  const plan = useApi("subtree/deletion", { path });

  async function remove() {
    await send("DELETE", "znode", { path, version: stat.version, czxid: stat.czxid });
    onDone();
    onDeleted();
  }

  const warning = ({ forbidden, undo_obstacles }) =>
    forbidden.count
      ? html`
        <${Notice} tone="critical" title="You cannot delete this znode">
          You lack the delete permission on its parent.
        <//>
      `
      : html`<${Irreversible} obstacles=${undo_obstacles} />`;
  // The server plans no deletion in /zookeeper, but deletes single znodes there.
  const isReady = plan.error || plan.data?.forbidden.count === 0;
  return html`
    <${Confirm} title="Delete this znode?" verb="Delete" disabled=${!isReady} onConfirm=${remove} onClose=${onClose}>
      <p class="mono"><${Text} value=${path} /></p>
      <p>The znode is deleted only if it is unchanged (version ${stat.version}). Clients that watch it are notified.</p>
      ${plan.data && warning(plan.data)}
      ${plan.error && html`<${Irreversible} obstacles=${[`The console could not check it. ${plan.error.message}`]} />`}
    <//>
  `;
}
