// The data of znodes as base64, text, hex and indented JSON.

const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
const MAX_DEPTH = 64;
const MAX_INDENTATION = 500000;
const hex = (number, digits = 2) => number.toString(16).padStart(digits, "0");

export const fromBase64 = (text) => Uint8Array.from(atob(text ?? ""), (character) => character.charCodeAt(0));
export const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
export const fromText = (text) => new TextEncoder().encode(text);
export const toLossyText = (bytes) => new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);

/** Returns the bytes as text, or null if they are binary. With `cut`, the last character may be partial. */
export function toText(bytes, cut = false) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: cut });
    return text.includes("\0") ? null : text;
  } catch {
    return null;
  }
}

function rows(bytes, width, format) {
  const row = (_, index) => format([...bytes.subarray(index * width, (index + 1) * width)], index * width);
  return Array.from({ length: Math.ceil(bytes.length / width) }, row).join("\n");
}

const pairs = (row) => row.map((byte) => hex(byte)).join(" ");

export const toHex = (bytes) => rows(bytes, 16, pairs);

/** Reads pairs of hexadecimal digits and ignores white space. Throws an Error for anything else. */
export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) throw new Error("Write each byte as two hexadecimal digits.");
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** Returns lines of an offset, `width` bytes in hex, and the same bytes as ASCII. */
export function hexDump(bytes, width = 16) {
  const ascii = (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".");
  const line = (row, offset) => `${hex(offset, 6)}  ${pairs(row).padEnd(3 * width)} ${row.map(ascii).join("")}`;
  return rows(bytes, width, line);
}

/** Returns whether a text is a JSON object or array. */
export function isJson(text) {
  try {
    return JSON.parse(text) instanceof Object;
  } catch {
    return false;
  }
}

/**
 * Returns the tokens of a JSON object or array with indentation between them. Returns null for other
 * text, and for JSON that is nested so deeply that its indentation would block the page.
 * The tokens stay as they were written: parsing would round 64-bit numbers and drop repeated keys.
 */
export function jsonTokens(text) {
  if (!isJson(text)) return null;
  const tokens = [];
  let depth = 0;
  let indentation = 0;
  function newLine() {
    indentation += 2 * depth;
    return `\n${"  ".repeat(depth)}`;
  }
  for (const [token] of text.matchAll(JSON_TOKEN)) {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if ("{[,".includes(token)) tokens.push(token + newLine());
    else if ("}]".includes(token)) tokens.push(newLine() + token);
    else tokens.push(token === ":" ? ": " : token);
    if (depth > MAX_DEPTH || indentation > MAX_INDENTATION) return null;
  }
  return tokens;
}

/** Returns valid JSON without the white space between its tokens. */
export const compactJson = (text) => text.match(JSON_TOKEN).join("");

/** Returns an answer's data in the form that is best to compare: indented JSON, text or hex. */
export function readable(answer) {
  const { data, truncated } = answer.decompressed ?? answer;
  const bytes = fromBase64(data);
  const text = toText(bytes, truncated);
  return text === null ? hexDump(bytes) : (jsonTokens(text)?.join("") ?? text);
}
