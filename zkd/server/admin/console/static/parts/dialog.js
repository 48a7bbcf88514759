// A question before a change.

import { useEvent } from "../lib/events.js";
import { html, useId, useLayoutEffect, useRef, useState } from "../lib/libraries.js";
import { Alert, Notice } from "./layout.js";

/** A key that is held down must not answer a second question that the user has not read. */
function ignoreHeldEnter(event) {
  if (event.repeat && event.key === "Enter") event.preventDefault();
}

/**
 * A modal dialog that awaits `onConfirm` and shows its error. It stays open if the result is false.
 * The focus starts on the first field, or on Cancel. Enter in a field confirms. Escape cancels, unless the user
 * has typed something.
 */
export function Confirm({ title, verb, tone = "danger", kind, disabled = false, onConfirm, onClose, children }) {
  const dialog = useRef();
  const id = useId();
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState(null);
  const hasText = useRef(false);
  const [held, setHeld] = useState(false);
  useLayoutEffect(() => dialog.current.showModal(), []);
  // Browsers let a page refuse only one "cancel" event in a row, so the key itself is refused. It goes to the
  // document if the focused element has been removed.
  useEvent(document, "keydown", (event) => event.key === "Escape" && !event.defaultPrevented && holdText(event));

  function holdText(event) {
    if (!hasText.current) return;
    event.preventDefault();
    setHeld(true);
  }

  function noteText(event) {
    hasText.current ||= event instanceof InputEvent;
  }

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
    <dialog ref=${dialog} class=${kind} aria-labelledby=${id} onClose=${onClose} onCancel=${holdText}
      onInput=${noteText}>
      <form onSubmit=${confirm} onKeyDown=${ignoreHeldEnter}>
        <h2 id=${id}>${title}</h2>
        ${children}
        <${Alert} error=${error} />
        ${held && html`<${Notice} role="status">What you typed is kept. Choose Cancel to discard it.<//>`}
        <div class="actions">
          <button type="button" class="button" autofocus onClick=${() => dialog.current.close()}>Cancel</button>
          <button class="button ${tone}" aria-disabled=${busy || disabled}>${verb}</button>
        </div>
      </form>
    </dialog>
  `;
}
