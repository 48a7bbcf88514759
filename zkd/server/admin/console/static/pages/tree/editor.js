// Changes the data of a znode, if it still has the version that the user began with.

import { get, send } from "../../lib/api.js";
import { fromBase64, fromHex, fromText, readable, toBase64, toHex, toText } from "../../lib/bytes.js";
import { drafts } from "../../lib/drafts.js";
import { moment } from "../../lib/format.js";
import { html, useLayoutEffect, useMemo, useRef, useState } from "../../lib/libraries.js";
import { useApi, useLoad } from "../../lib/load.js";
import { parentOf } from "../../lib/paths.js";
import { link } from "../../lib/router.js";
import { Copy } from "../../parts/controls.js";
import { Diff } from "../../parts/diff.js";
import { Alert, Notice } from "../../parts/layout.js";
import { Client } from "../../parts/links.js";
import { Loaded } from "../../parts/states.js";
import { aclText } from "./acl.js";

const MAX_BYTES = 4194304;

/** Whether `znode` is known, and has later data than `base`. */
export const isNewer = (znode, base) => Boolean(znode) && BigInt(znode.stat.mzxid) > BigInt(base.stat.mzxid);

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

/**
 * A new znode gets the ACL of its parent, and is persistent. If this znode was different, creating it that way could
 * expose its data, or leave a registration that never ends.
 */
function Deleted({ base, onCreate }) {
  const parent = useApi("znode", { path: parentOf(base.path), limit: 1 }, { every: 5000 });
  const { acl, allowed = "" } = parent.data ?? {};
  const canCreate = base.kind === "persistent" && allowed.includes("c") && aclText(acl) === aclText(base.acl);
  const action = canCreate
    ? html`<button type="button" class="button" onClick=${onCreate}>Create it with my text</button>`
    : html`<a class="button" href=${link("tree", { path: base.path, tab: "changes" })}>Show its changes</a>`;
  const isKnown = parent.data || parent.error;
  return html`
    <${Notice} tone="warning" role="alert" title="The znode was deleted while you were editing it"
      action=${isKnown && action}>
      Your text is kept.
      ${isKnown && !canCreate && " You can save it when the znode exists again, for example after an undo."}
    <//>
  `;
}

/** Says what has happened to the znode since the edit began. `live` is the load of the znode. */
function Meanwhile({ base, live: { data: znode, error }, doubtful, onCreate }) {
  if (error?.code === "no_node") return html`<${Deleted} base=${base} onCreate=${onCreate} />`;
  if (error?.code === "no_auth" || znode?.allowed.includes("w") === false) {
    return html`
      <${Notice} tone="warning" role="alert" title="The ACL no longer lets you ${znode ? "write" : "read"} this znode">
        Your text is kept. Copy it, or save it when the ACL allows that.
      <//>
    `;
  }
  return (
    isNewer(znode, base) &&
    !doubtful.has(znode.data) &&
    html`
      <${Notice} role="status" title="The znode has changed since you began to edit it">
        Save shows you that change before it overwrites anything.
      <//>
    `
  );
}

function Form({ base, live, CodeField, onDone }) {
  const { path } = base;
  const form = useMemo(() => formOf(base), [base]);
  const [text, setText] = useState(drafts.get(path)?.text ?? form.text);
  const [conflict, setConflict] = useState(null);
  const [error, setError] = useState(null);
  const [busy, setBusy] = useState(false);
  const field = useRef();
  // The data of the writes that failed, but may have been applied. Finding them in the znode is no conflict.
  const [doubtful] = useState(() => new Set());
  const isDeleted = live.error?.code === "no_node";
  const current = isDeleted ? null : conflict;
  useLayoutEffect(() => field.current.focus(), [conflict]);

  function input(edited) {
    setText(edited);
    drafts.set(path, { base, text: edited });
  }

  /** Writes over the znode `over`, or creates the znode if that is null. */
  async function write(data, over) {
    try {
      const { version, czxid } = over?.stat ?? {};
      onDone((await send(over ? "PUT" : "POST", "znode", { path, czxid }, { data, version })).stat);
    } catch (failure) {
      if (failure.temporary) doubtful.add(data);
      if (failure.code !== "bad_version" && failure.code !== "node_exists") throw failure;
      const present = await loadWhole(path);
      if (present.data === data) return onDone(present.stat);
      if (!doubtful.delete(present.data)) return setConflict(present);
      await write(data, present);
    }
  }

  async function attempt(over) {
    if (busy) return;
    setBusy(true);
    setError(null);
    try {
      await write(toBase64(form.encode(text)), over);
    } catch (failure) {
      setError(failure);
    }
    setBusy(false);
    live.reload();
  }

  function save(event) {
    event.preventDefault();
    if (!isDeleted) attempt(current ?? base);
  }

  return html`
    <form class="editor" onSubmit=${save}>
      ${current && html`<${Conflict} base=${base} current=${current} />`}
      <${Meanwhile} base=${current ?? base} live=${live} doubtful=${doubtful} onCreate=${() => attempt(null)} />
      <${CodeField} label="Data of version ${base.stat.version}, as ${form.name}" path=${path} text=${text}
        plain=${form.name === "hex"} view=${field} onInput=${input} />
      <${Alert} error=${error} title="Saving failed" />
      <div class="actions">
        <button class="button ${current ? "danger" : "primary"}" aria-disabled=${busy || isDeleted}>
          ${current ? `Overwrite version ${current.stat.version}` : "Save"}
        </button>
        <button type="button" class="button" onClick=${() => onDone(null)}>
          ${current || isDeleted ? "Discard my text" : "Cancel"}
        </button>
        <${Copy} label="Copy my text" text=${text} />
      </div>
    </form>
  `;
}

/** `live` is the load of the znode. `onDone` gets the new stat, or null if nothing was saved. */
export function Editor({ path, live, onDone }) {
  // The field's libraries are larger than the rest of the console, so they are loaded only here.
  const load = () => Promise.all([drafts.get(path)?.base ?? loadWhole(path), import("../../parts/code-field.js")]);
  const form = ([base, { CodeField }]) =>
    html`<${Form} base=${base} live=${live} CodeField=${CodeField} onDone=${onDone} />`;
  return html`<${Loaded} result=${useLoad(path, load)}>${form}<//>`;
}
