// A question before a change.

import { html, useId, useLayoutEffect, useRef, useState } from "../lib/libraries.js";
import { Notice } from "./layout.js";
import { Text } from "./text.js";

/** A modal dialog that awaits `onConfirm` and shows its error. The focus starts on the first field, or on Cancel. */
export function Confirm({ title, verb, tone = "danger", onConfirm, onClose, children }) {
  const dialog = useRef();
  const id = useId();
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState(null);
  useLayoutEffect(() => dialog.current.showModal(), []);

  async function confirm() {
    if (busy) return;
    setBusy(true);
    try {
      await onConfirm();
      dialog.current?.close();
    } catch (failure) {
      setError(failure);
      setBusy(false);
    }
  }

  return html`
    <dialog ref=${dialog} aria-labelledby=${id} onClose=${onClose}>
      <h2 id=${id}>${title}</h2>
      ${children}
      ${error && html`<${Notice} tone="critical" role="alert"><${Text} value=${error.message} /><//>`}
      <div class="actions">
        <button type="button" class="button" autofocus onClick=${() => dialog.current.close()}>Cancel</button>
        <button type="button" class="button ${tone}" aria-disabled=${busy} onClick=${confirm}>${verb}</button>
      </div>
    </dialog>
  `;
}
