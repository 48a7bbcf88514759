// The data of znodes as base64, text, hex and indented JSON.

const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
const MAX_INDENT = 40;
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
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits))
    throw new Error("Write each byte as two hexadecimal digits.");
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** Returns lines of an offset, `width` bytes in hex, and the same bytes as ASCII. */
export function hexDump(bytes, width = 16) {
  const ascii = (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".");
  const line = (row, offset) =>
    `${hex(offset, 6)}  ${pairs(row).padEnd(3 * width)} ${row.map(ascii).join("")}`;
  return rows(bytes, width, line);
}

/**
 * Returns the tokens of a JSON object or array with indentation between them, or null for other text.
 * The tokens stay as they were written: parsing would round 64-bit numbers and drop repeated keys.
 */
export function jsonTokens(text) {
  try {
    if (!(JSON.parse(text) instanceof Object)) return null;
  } catch {
    return null;
  }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
  return text.match(JSON_TOKEN).map((token) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if ("{[,".includes(token)) return token + newLine();
    if ("}]".includes(token)) return newLine() + token;
    return token === ":" ? ": " : token;
  });
}

/** Returns an answer's data in the form that is best to compare: indented JSON, text or hex. */
export function readable(answer) {
  const { data, truncated } = answer.decompressed ?? answer;
  const bytes = fromBase64(data);
  const text = toText(bytes, truncated);
  return text === null ? hexDump(bytes) : (jsonTokens(text)?.join("") ?? text);
}
