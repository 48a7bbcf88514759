// The data of a znode as text, JSON or hex, as they are stored or decompressed.

import { fromBase64, hexDump, jsonTokens, toLossyText, toText } from "../../lib/bytes.js";
import { drafts } from "../../lib/drafts.js";
import { useObserved } from "../../lib/events.js";
import { moment, bytes as size } from "../../lib/format.js";
import { html, useLayoutEffect, useMemo, useRef, useState } from "../../lib/libraries.js";
import { Choice, Copy } from "../../parts/controls.js";
import { Notice } from "../../parts/layout.js";
import { Empty } from "../../parts/states.js";
import { Text } from "../../parts/text.js";
import { Editor, isNewer } from "./editor.js";

const MAX_COLOURED_TOKENS = 10000;
const narrow = matchMedia("(max-width: 760px)");

function Json({ tokens }) {
  if (tokens.length > MAX_COLOURED_TOKENS) return html`<${Text} value=${tokens.join("")} lines />`;
  return tokens.map((token, index) => {
    if (token[0] !== '"') return /^[\w-]/.test(token) ? html`<span class="literal">${token}</span>` : token;
    return html`<span class=${tokens[index + 1] === ": " ? "key" : "string"}><${Text} value=${token} /></span>`;
  });
}

function whyReadOnly(me, znode) {
  if (!me.write_enabled) return html`Read-only: <code>console.write</code> is disabled`;
  if (!me.may_write) return "Sign in to edit";
  return !znode.allowed.includes("w") && "Read-only: the ACL does not let you write";
}

function Viewer({ znode, children }) {
  const width = useObserved(narrow, "change", () => (narrow.matches ? 8 : 16));
  const [stored, setStored] = useState(false);
  const [chosen, setChosen] = useState(null);
  const { data, truncated } = (!stored && znode.decompressed) || znode;
  const [bytes, text, tokens] = useMemo(() => {
    const decoded = fromBase64(data);
    const asText = toText(decoded, truncated);
    return [decoded, asText, asText && jsonTokens(asText)];
  }, [data]);
  const forms = [tokens && ["json", "JSON"], ["text", "Text"], ["hex", "Hex"]].filter(Boolean);
  const form = forms.some(([name]) => name === chosen) ? chosen : tokens ? "json" : text === null ? "hex" : "text";
  const content = useMemo(() => {
    if (form === "json") return html`<${Json} tokens=${tokens} />`;
    return form === "hex" ? hexDump(bytes, width) : html`<${Text} value=${toLossyText(bytes)} lines />`;
  }, [bytes, form, width]);
  const layers = znode.decompressed && [
    [false, `Decompressed (${znode.decompressed.format})`],
    [true, "Stored"],
  ];

  return html`
    <div class="toolbar ${!bytes.length && znode.stat.num_children ? "only-children" : ""}">
      ${
        bytes.length > 0 &&
        html`<${Choice} label="Show the data as" options=${forms} value=${form} onChange=${setChosen} />`
      }
      ${layers && html`<${Choice} label="Compression" options=${layers} value=${stored} onChange=${setStored} />`}
      <div class="actions">
        ${text && !truncated && html`<${Copy} label="Copy the data" text=${text} />`}
        ${children}
      </div>
    </div>
    ${
      bytes.length
        ? html`<pre class="data ${form}" role="group" aria-label="Data" tabindex="0">${content}</pre>`
        : html`<${Empty} icon="znode" title=${data === null ? "The data is null" : "The data is empty"} />`
    }
    ${
      truncated &&
      html`
        <p class="card-foot">Showing the first ${size(bytes.length)}. Use zkd shell get to print all of the data.</p>
      `
    }
  `;
}

/** Offers unsaved text that belongs to an earlier state of the znode. */
function OldDraft({ base, onOpen, onDiscard }) {
  const actions = html`
    <button type="button" class="button" onClick=${onOpen}>Open my text</button>
    <button type="button" class="button" onClick=${onDiscard}>Discard my text</button>
  `;
  return html`
    <div class="editor">
      <${Notice} title="You have unsaved text for an earlier value" action=${html`<div class="actions">${actions}</div>`}>
        You began it from the value that was written at ${moment(base.stat.mtime)}. The present value follows.
      <//>
    </div>
  `;
}

/**
 * The viewer or the editor. `result` is the load of the znode, and `loaded` shows a view of that znode, or why there
 * is none. The editor stays without a znode.
 */
export function Data({ path, result, loaded, me, onChange }) {
  const draft = me.may_write && drafts.get(path);
  const [editing, setEditing] = useState(draft && !isNewer(result.data, draft.base));
  const [ended, setEnded] = useState({});
  const button = useRef();
  const edited = useRef(false);
  useLayoutEffect(() => {
    if (edited.current && !editing) button.current?.focus();
    edited.current = editing;
  }, [editing]);

  function end(stat) {
    drafts.delete(path);
    setEditing(false);
    setEnded({ stat });
    onChange();
  }

  if (editing) return html`<${Editor} path=${path} live=${result} onDone=${end} />`;
  const edit = () => setEditing(true);
  const viewer = (znode) => {
    const reason = whyReadOnly(me, znode);
    const isSaved = ended.stat?.mzxid === znode.stat.mzxid;
    return html`
      <${Viewer} znode=${znode}>
        <span class="note" role="status">${isSaved ? `Saved as version ${znode.stat.version}` : reason}</span>
        ${!reason && !draft && html`<button type="button" class="button" ref=${button} onClick=${edit}>Edit</button>`}
      <//>
    `;
  };
  return html`
    ${draft && html`<${OldDraft} base=${draft.base} onOpen=${edit} onDiscard=${() => end(null)} />`}
    ${loaded(viewer)}
  `;
}
