// The dialogs that create and delete a znode.

import { send } from "../../lib/api.js";
import { fromText, toBase64 } from "../../lib/bytes.js";
import { html, useRef } from "../../lib/libraries.js";
import { childOf, parentOf } from "../../lib/paths.js";
import { go } from "../../lib/router.js";
import { Confirm } from "../../parts/dialog.js";
import { Text } from "../../parts/text.js";

export function Create({ znode, onDone, onClose }) {
  const name = useRef();
  const data = useRef();

  async function create() {
    if (!/^[^/]+$/.test(name.current.value)) throw new Error("Enter a name without a slash.");
    const path = childOf(znode.path, name.current.value);
    await send("POST", "znode", { path }, { data: toBase64(fromText(data.current.value)) });
    onDone();
    go("tree", { path });
  }

  return html`
    <${Confirm} title="New child" verb="Create" tone="primary" onConfirm=${create} onClose=${onClose}>
      <p>Creates a persistent znode under <span class="mono"><${Text} value=${znode.path} /></span>, with the same ACL.</p>
      <label>Name<input ref=${name} class="mono" autofocus autocomplete="off" autocapitalize="off" spellcheck=${false} /></label>
      <label>Data<textarea ref=${data} class="mono" rows="5" spellcheck=${false}></textarea></label>
    <//>
  `;
}

export function Delete({ znode: { path, stat }, onDone, onClose }) {
  async function remove() {
    await send("DELETE", "znode", { path, version: stat.version, czxid: stat.czxid });
    onDone();
    go("tree", { path: parentOf(path) });
  }

  return html`
    <${Confirm} title="Delete this znode?" verb="Delete" onConfirm=${remove} onClose=${onClose}>
      <p class="mono"><${Text} value=${path} /></p>
      <p>The znode is deleted only if it is unchanged (version ${stat.version}). Clients that watch it are notified.</p>
    <//>
  `;
}
