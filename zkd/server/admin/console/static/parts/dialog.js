// A question before a change.

import { html, useId, useLayoutEffect, useRef, useState } from "../lib/libraries.js";
import { Alert } from "./layout.js";

/** A key that is held down must not answer a second question that the user has not read. */
function ignoreHeldEnter(event) {
  if (event.repeat && event.key === "Enter") event.preventDefault();
}

/**
 * A modal dialog that awaits `onConfirm` and shows its error. It stays open if the result is false.
 * The focus starts on the first field, or on Cancel. Enter in a field confirms.
 */
export function Confirm({ title, verb, tone = "danger", kind, disabled = false, onConfirm, onClose, children }) {
  const dialog = useRef();
  const id = useId();
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState(null);
  useLayoutEffect(() => dialog.current.showModal(), []);

  async function confirm(event) {
    event.preventDefault();
    if (busy || disabled) return;
    setBusy(true);
    setError(null);
    try {
      if ((await onConfirm()) !== false) return dialog.current?.close();
    } catch (failure) {
      setError(failure);
    }
    setBusy(false);
  }

  return html`
    <dialog ref=${dialog} class=${kind} aria-labelledby=${id} onClose=${onClose}>
      <form onSubmit=${confirm} onKeyDown=${ignoreHeldEnter}>
        <h2 id=${id}>${title}</h2>
        ${children}
        <${Alert} error=${error} />
        <div class="actions">
          <button type="button" class="button" autofocus onClick=${() => dialog.current.close()}>Cancel</button>
          <button class="button ${tone}" aria-disabled=${busy || disabled}>${verb}</button>
        </div>
      </form>
    </dialog>
  `;
}

/** A button that opens the dialog `view`, which gets the other properties and `onClose`. */
export function DialogButton({ title, view, ...properties }) {
  const [open, setOpen] = useState(false);
  return html`
    <button type="button" class="button" onClick=${() => setOpen(true)}>${title}</button>
    ${open && html`<${view} ...${properties} onClose=${() => setOpen(false)} />`}
  `;
}
