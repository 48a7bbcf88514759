// Text that clients chose: names, data, identities. It only ever becomes text nodes, and characters
// that are invisible or that change the direction of writing are shown by their code.

import { html } from "../lib/libraries.js";

const HIDDEN = /((?! )[\p{Cc}\p{Cf}\p{Cs}\p{Z}\u115f\u1160\u3164\uffa0])/u;
export const HIDDEN_IN_LINES = /((?![ \n\t])[\p{Cc}\p{Cf}\p{Cs}\p{Z}\u115f\u1160\u3164\uffa0])/u;
const NAMED = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };
// Beyond this many, codes are not marked: a megabyte of zeros must not become a million elements.
const MAX_MARKS = 2000;

function code(character) {
  const digits = character.codePointAt(0).toString(16);
  if (digits.length <= 2) return NAMED[character] ?? `\\x${digits.padStart(2, "0")}`;
  return digits.length <= 4 ? `\\u${digits.padStart(4, "0")}` : `\\U${digits.padStart(8, "0")}`;
}

const withCodes = (pieces) => pieces.map((piece, index) => (index % 2 ? code(piece) : piece));

/** Returns the text with hidden characters as codes, for titles and labels. */
export const visible = (text) => withCodes(String(text).split(HIDDEN)).join("");

/** Shows a value as text. With `lines`, line feeds and tabs keep their meaning. */
export function Text({ value, lines = false }) {
  const pieces = withCodes(String(value ?? "").split(lines ? HIDDEN_IN_LINES : HIDDEN));
  const mark = (piece, index) => (index % 2 ? html`<span class="code-point">${piece}</span>` : piece);
  return html`<bdi dir="ltr">${pieces.length > 2 * MAX_MARKS ? pieces.join("") : pieces.map(mark)}</bdi>`;
}

const QUOTED = /(?<=^|[\s(])`([^`]+)`(?=$|[\s.,;:)])/;

/** Shows a message of the server, which writes commands and settings between backticks. */
export function Message({ value, lines = false }) {
  const piece = (text, index) =>
    index % 2 ? html`<code><${Text} value=${text} /></code>` : html`<${Text} value=${text} lines=${lines} />`;
  return (value ?? "").split(QUOTED).map(piece);
}
