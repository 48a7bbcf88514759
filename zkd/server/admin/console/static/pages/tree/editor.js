// Changes the data of a znode, if it still has the version that the user began with.

import { get, send } from "../../lib/api.js";
import { fromBase64, fromHex, fromText, readable, toBase64, toHex, toText } from "../../lib/bytes.js";
import { drafts } from "../../lib/drafts.js";
import { moment } from "../../lib/format.js";
import { html, useLayoutEffect, useMemo, useRef, useState } from "../../lib/libraries.js";
import { useLoad } from "../../lib/load.js";
import { Diff } from "../../parts/diff.js";
import { Alert, Notice } from "../../parts/layout.js";
import { Client } from "../../parts/links.js";
import { Loaded } from "../../parts/states.js";

const MAX_BYTES = 4194304;

async function loadWhole(path) {
  const znode = await get("znode", { path, limit: MAX_BYTES });
  if (znode.truncated) throw new Error("This data is too large to edit in the console. Use zkd shell.");
  return znode;
}

/** Returns the form in which data are edited. A text field knows only LF, so other line ends need care. */
function formOf(znode) {
  const bytes = fromBase64(znode.data);
  const text = toText(bytes);
  if (text !== null && !text.includes("\r")) return { name: "text", text, encode: fromText };
  if (text !== null && !/\r(?!\n)|(?<!\r)\n/.test(text)) {
    return {
      name: "text",
      text: text.replaceAll("\r", ""),
      encode: (edited) => fromText(edited.replaceAll("\n", "\r\n")),
    };
  }
  return { name: "hex", text: toHex(bytes), encode: fromHex };
}

function Conflict({ base, current }) {
  const load = () => get("history", { path: base.path, limit: 1 });
  const change = useLoad(current.stat.mzxid, load).data?.changes.find(({ zxid }) => zxid === current.stat.mzxid);
  const what = current.stat.czxid === base.stat.czxid ? "changed" : "deleted and created again";
  return html`
    <${Notice} tone="warning" role="alert" title="Not saved: the znode was ${what} while you were editing it">
      You started from version ${base.stat.version}. Version ${current.stat.version} was
      written at ${moment(current.stat.mtime)}
      ${
        (change?.user || change?.address) && html` by <${Client} ...${change} />`
      }. The difference follows, and your text is kept below it.
    <//>
    <${Diff} label="The other change" before=${readable(base)} after=${readable(current)} />
  `;
}

function Form({ base, CodeField, onDone }) {
  const { path } = base;
  const form = useMemo(() => formOf(base), [base]);
  const [text, setText] = useState(drafts.get(path)?.text ?? form.text);
  const [current, setCurrent] = useState(null);
  const [error, setError] = useState(null);
  const [busy, setBusy] = useState(false);
  const field = useRef();
  useLayoutEffect(() => field.current.focus(), [current]);

  function input(edited) {
    setText(edited);
    drafts.set(path, { base, text: edited });
  }

  function end(stat) {
    drafts.delete(path);
    onDone(stat);
  }

  async function save(event) {
    event.preventDefault();
    if (busy) return;
    setBusy(true);
    setError(null);
    try {
      const { version, czxid } = (current ?? base).stat;
      end((await send("PUT", "znode", { path, czxid }, { data: toBase64(form.encode(text)), version })).stat);
    } catch (failure) {
      if (failure.code === "bad_version") await loadWhole(path).then(setCurrent, setError);
      else setError(failure);
    }
    setBusy(false);
  }

  return html`
    <form class="editor" onSubmit=${save}>
      ${current && html`<${Conflict} base=${base} current=${current} />`}
      <${CodeField} label="Data of version ${base.stat.version}, as ${form.name}" path=${path} text=${text}
        plain=${form.name === "hex"} view=${field} onInput=${input} />
      <${Alert} error=${error} title="Saving failed" />
      <div class="actions">
        <button class="button ${current ? "danger" : "primary"}" aria-disabled=${busy}>
          ${current ? `Overwrite version ${current.stat.version}` : "Save"}
        </button>
        <button type="button" class="button" onClick=${() => end(null)}>
          ${current ? "Discard my text" : "Cancel"}
        </button>
      </div>
    </form>
  `;
}

/** `onDone` gets the new stat, or null if nothing was saved. */
export function Editor({ path, onDone }) {
  // The field's libraries are larger than the rest of the console, so they are loaded only here.
  const load = () => Promise.all([drafts.get(path)?.base ?? loadWhole(path), import("../../parts/code-field.js")]);
  const form = ([base, { CodeField }]) => html`<${Form} base=${base} CodeField=${CodeField} onDone=${onDone} />`;
  return html`<${Loaded} result=${useLoad(path, load)}>${form}<//>`;
}
