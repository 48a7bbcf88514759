// Inputs and buttons that several pages use.

import { html, useEffect, useRef, useState } from "../lib/libraries.js";
import { Icon, IconButton } from "./icon.js";

const TYPING_PAUSE_MS = 250;

/** One of a few values, from [value, title] pairs. `kind` is "segments" or "tabs". */
export function Choice({ label, options, value, onChange, kind = "segments" }) {
  const option = ([own, title]) => html`
    <button type="button" key=${own} aria-pressed=${own === value} onClick=${() => onChange(own)}>${title}</button>
  `;
  return html`<div class=${kind} role="group" aria-label=${label}>${options.map(option)}</div>`;
}

/** A search field. It calls `onSearch` on Enter and, if it is `live`, when typing pauses. It trims the text. */
export function Search({ label, value = "", onSearch, live = true }) {
  const [typed, setTyped] = useState(value);
  const field = useRef();
  const pause = useRef();
  useEffect(() => {
    if (document.activeElement !== field.current) setTyped(value);
  }, [value]);
  useEffect(() => () => clearTimeout(pause.current), []);

  function input({ target }) {
    setTyped(target.value);
    clearTimeout(pause.current);
    if (live || !target.value) pause.current = setTimeout(onSearch, TYPING_PAUSE_MS, target.value.trim());
  }

  function submit(event) {
    event.preventDefault();
    clearTimeout(pause.current);
    onSearch(field.current.value.trim());
  }

  return html`
    <form class="search" role="search" aria-label=${label} onSubmit=${submit}>
      <${Icon} name="search" />
      <input ref=${field} type="search" aria-label=${label} placeholder=${label} value=${typed} onInput=${input}
        autocomplete="off" autocapitalize="off" spellcheck=${false} />
    </form>
  `;
}

/** Copies text to the clipboard. Browsers allow that only on HTTPS and on localhost. */
export function Copy({ label, text }) {
  const [copied, setCopied] = useState(null);
  if (!navigator.clipboard) return null;
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => setCopied(text),
      () => setCopied(null),
    );
  const [title, icon] = copied === text ? ["Copied", "good"] : [label, "copy"];
  return html`<${IconButton} label=${title} icon=${icon} onClick=${copy} onBlur=${() => setCopied(null)} />`;
}
