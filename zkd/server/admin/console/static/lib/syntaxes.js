// Recognizes, validates and formats JSON, XML and YAML. Formatting changes only white space.

import {
  isAlias,
  jsonGrammar,
  parseXml,
  parseYaml,
  visitYaml,
  xmlGrammar,
  yamlGrammar,
} from "../vendor/editor/editor.min.js";
import { compactJson, isJson, jsonTokens } from "./bytes.js";

const BOM = /^\ufeff?/;
const BLANK = /^[ \t\n]*$/;
const MAX_XML_DEPTH = 64;
const YAML_START = /^(?:[ \t]*(?:#.*)?\n)*(?:%YAML|---\s|- |[\w."'/-]+:\s)/;

/** Applies `change` to the text between the leading and the trailing white space. */
const trimmed = (change) => (text) => text.replace(text.trim(), change);

function indentJson(text) {
  const tokens = isJson(text) ? jsonTokens(text) : [text];
  if (!tokens) throw new Error("It is too large or too deeply nested.");
  return tokens.join("");
}

/** The parser reads no DTD, so a document that has one may use any entity. */
const readXml = (text) =>
  parseXml(text, {
    includeOffsets: true,
    preserveCdata: true,
    preserveComments: true,
    ignoreUndefinedEntities: text.includes("<!DOCTYPE"),
  });

/** Puts each element on its own line. White space beside text is content, so an element with text stays as it is. */
function indentXml(text) {
  const source = ({ start, end }) => text.slice(start, end);
  function write(node, depth) {
    const children = node.children?.filter((child) => !BLANK.test(source(child))) ?? [];
    const hasText = children.some(({ type }) => type === "text" || type === "cdata");
    if (!children.length || hasText || node.preserveWhitespace || depth > MAX_XML_DEPTH) return source(node);
    const newLine = `\n${"  ".repeat(depth)}`;
    const startTag = text.slice(node.start, children[0].start).trimEnd();
    const endTag = text.slice(children.at(-1).end, node.end).trimStart();
    return startTag + children.map((child) => `${newLine}  ${write(child, depth + 1)}`).join("") + newLine + endTag;
  }
  const { root } = readXml(text);
  return text.slice(0, root.start).replace(/>$/, ">\n") + write(root, 0) + text.slice(root.end);
}

/** Reads every scalar as a string that is written back in its own spelling, so no number is rounded. */
function readYaml(text) {
  const verbatim = (tag) => ({
    ...tag,
    stringify(node, ...rest) {
      const source = node.range && text.slice(node.range[0], node.range[1]);
      return source === undefined || source.includes("\n") ? tag.stringify(node, ...rest) : source;
    },
  });
  const customTags = (tags) => tags.map((tag) => (tag.collection ? tag : verbatim(tag)));
  const documents = parseYaml(text, { schema: "failsafe", resolveKnownTags: false, customTags });
  for (const parsed of documents) {
    if (parsed.errors.length) throw parsed.errors[0];
    const anchors = new Set();
    visitYaml(parsed, (_key, node) => {
      if (isAlias(node) && !anchors.has(node.source)) throw new Error(`The alias *${node.source} has no anchor`);
      anchors.add(node?.anchor);
    });
  }
  return documents;
}

function indentYaml(text) {
  const write = (parsed) => parsed.toString({ lineWidth: 0, flowCollectionPadding: false });
  return readYaml(text).map(write).join("") || text;
}

/** `read` throws an Error for an invalid text. It would block the page with a text above `maxLength`. */
export const SYNTAXES = {
  Text: { layouts: {} },
  JSON: {
    grammar: jsonGrammar,
    read: JSON.parse,
    layouts: { Format: trimmed(indentJson), Compact: trimmed(compactJson) },
  },
  XML: { grammar: xmlGrammar, read: readXml, layouts: { Format: indentXml } },
  YAML: { grammar: yamlGrammar, read: readYaml, layouts: { Format: indentYaml }, maxLength: 250000 },
};

/** Returns the name of a znode's syntax, by the suffix of its path or else by the beginning of its text. */
export function syntaxOf(path, text) {
  const suffix = /\.(json|xml|ya?ml)$/i.exec(path)?.[1].toUpperCase();
  if (suffix) return suffix === "YML" ? "YAML" : suffix;
  const start = text.trimStart().slice(0, 4096);
  if (/^[{[]\s*["{]/.test(start) || isJson(text.trim())) return "JSON";
  if (/^<[?!\p{L}_]/u.test(start)) return "XML";
  return YAML_START.test(start) ? "YAML" : "Text";
}

/** Returns { valid, message } for a text in the syntax `name`. */
export function validate(name, text) {
  const { read, maxLength = Infinity } = SYNTAXES[name];
  if (!read) return { valid: true, message: "" };
  if (text.length > maxLength) return { valid: false, message: `This text is too long to be checked as ${name}.` };
  try {
    read(text.replace(BOM, ""));
    return { valid: true, message: `Valid ${name}` };
  } catch (error) {
    return { valid: false, message: `Invalid ${name}: ${error.message.split(/:?\n/)[0].slice(0, 300)}` };
  }
}

/** Returns the text in one of the layouts of its syntax. Throws an Error with the reason if that is impossible. */
export function layOut(name, layout, text) {
  const { valid, message } = validate(name, text);
  if (!valid) throw new Error(message);
  const result = BOM.exec(text)[0] + SYNTAXES[name].layouts[layout](text.replace(BOM, ""));
  const [before, after] = [text, result].map((side) => side.replace(/[ \t\n]/g, ""));
  if (before !== after) throw new Error("Formatting would change more than white space.");
  return result;
}
