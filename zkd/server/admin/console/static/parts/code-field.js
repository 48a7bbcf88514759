// A text field that highlights, validates and, on request, formats its text. It is made with CodeMirror.
//
// The field is in a shadow root. There CodeMirror uses a constructed style sheet instead of a <style>
// element, which the Content-Security-Policy forbids. The Tab key is not bound, so it leaves the field.

import { html, useEffect, useLayoutEffect, useRef, useState } from "../lib/libraries.js";
import { layOut, SYNTAXES, syntaxOf, validate } from "../lib/syntaxes.js";
import * as cm from "../vendor/editor/editor.min.js";
import { Choice } from "./controls.js";
import { HIDDEN_IN_LINES, Text, visible } from "./text.js";

const TYPING_PAUSE_MS = 250;
const { tags } = cm;
const COLORS = cm.HighlightStyle.define([
  { tag: [tags.propertyName, tags.tagName], color: "var(--accent)" },
  { tag: [tags.string, tags.attributeValue], color: "var(--good)" },
  { tag: [tags.number, tags.bool, tags.null, tags.attributeName, tags.labelName], color: "var(--warning)" },
  { tag: [tags.comment, tags.meta], color: "var(--muted)" },
]);
const CONTROL = {
  background: "var(--surface)",
  color: "inherit",
  border: "1px solid var(--edge)",
  borderRadius: "5px",
};
const THEME = cm.EditorView.theme({
  "&": { height: "100%" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { fontFamily: "var(--mono)", fontVariantLigatures: "none", lineHeight: 1.6 },
  ".cm-content": { caretColor: "var(--text)" },
  ".cm-gutters, .cm-panels": { background: "var(--sunken)", color: "var(--muted)", borderColor: "var(--line)" },
  ".cm-button, .cm-button:active, .cm-textfield": { ...CONTROL, fontSize: "inherit" },
  ".cm-panel.cm-search [name=close]": { color: "inherit" },
  ".cm-searchMatch": { background: "var(--warning-soft)", outline: "1px solid var(--warning)" },
  ".cm-searchMatch-selected": { outlineWidth: "2px" },
  "&.cm-focused .cm-matchingBracket": { background: "var(--raised)" },
  ".code-point": { background: "var(--warning-soft)", color: "var(--warning)" },
});
const language = new cm.Compartment();

function codePoint(code) {
  const textContent = visible(String.fromCodePoint(code));
  return Object.assign(document.createElement("span"), { className: "code-point", textContent });
}

/** Chromium would carry the color of replaced text over in an inline style, which the policy reports as an error. */
function typeOverSelection({ inputType, data }, view) {
  if (inputType !== "insertText" || data === null || view.state.selection.main.empty) return false;
  view.dispatch(view.state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true });
  return true;
}

function createView(host, label, text, onInput) {
  return new cm.EditorView({
    parent: host.attachShadow({ mode: "open" }),
    doc: text,
    extensions: [
      THEME,
      language.of([]),
      cm.syntaxHighlighting(COLORS),
      cm.highlightSpecialChars({ addSpecialChars: HIDDEN_IN_LINES, render: codePoint }),
      cm.lineNumbers(),
      cm.bracketMatching(),
      cm.history(),
      cm.search({ top: true }),
      cm.keymap.of([...cm.searchKeymap, ...cm.historyKeymap, ...cm.defaultKeymap]),
      cm.EditorView.domEventHandlers({ beforeinput: typeOverSelection }),
      cm.EditorView.lineWrapping,
      cm.EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
      cm.EditorView.updateListener.of(({ docChanged, state }) => docChanged && onInput(state.doc.toString())),
    ],
  });
}

/**
 * The field starts with `text`, and reports each change to `onInput`. The ref `view` receives CodeMirror's view.
 * `path` helps to recognize the syntax, and a `plain` field has no syntax.
 */
export function CodeField({ label, path, text, plain, view, onInput }) {
  const host = useRef();
  // The syntax of a field that starts empty follows its text, until the user chooses one.
  const [chosen, setSyntax] = useState(() => (plain ? "Text" : text && syntaxOf(path, text)));
  const syntax = chosen || syntaxOf(path, text);
  const [verdict, setVerdict] = useState({});
  const pause = useRef();
  const { grammar, layouts } = SYNTAXES[syntax];

  useLayoutEffect(() => {
    view.current = createView(host.current, label, text, onInput);
    return () => view.current.destroy();
  }, []);
  useEffect(() => {
    view.current.dispatch({ effects: language.reconfigure(grammar ? cm.LRLanguage.define({ parser: grammar }) : []) });
  }, [grammar]);
  // A dialog learns of unsaved text by this event, which CodeMirror does not send for pasted or initial text.
  useEffect(() => {
    if (text) host.current.dispatchEvent(new InputEvent("input", { bubbles: true }));
  }, [text]);
  useLayoutEffect(() => {
    pause.current = setTimeout(() => setVerdict(validate(syntax, text)), TYPING_PAUSE_MS);
    return () => clearTimeout(pause.current);
  }, [syntax, text]);

  function apply(layout) {
    try {
      const changes = { from: 0, to: text.length, insert: layOut(syntax, layout, text) };
      view.current.dispatch({ changes, annotations: cm.isolateHistory.of("full") });
    } catch (error) {
      clearTimeout(pause.current);
      setVerdict({ valid: false, message: `The text was not changed. ${error.message}` });
    }
  }

  const names = Object.keys(SYNTAXES).map((name) => [name, name]);
  const button = (layout) =>
    html`<button type="button" class="button" onClick=${() => apply(layout)}>${layout}</button>`;
  return html`
    <div class="code-tools">
      <b>${label}</b>
      ${Object.keys(layouts).map(button)}
      ${!plain && html`<${Choice} label="Syntax" options=${names} value=${syntax} onChange=${setSyntax} />`}
    </div>
    <div class="code-field" ref=${host}></div>
    <p class="note verdict ${verdict.valid ? "" : "warning"}" role="status"><${Text} value=${verdict.message} /></p>
  `;
}
