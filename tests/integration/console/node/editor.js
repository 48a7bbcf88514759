// What the console's editor uses of its libraries. esbuild makes static/vendor/editor/editor.min.js from this file.

export { defaultKeymap, history, historyKeymap, isolateHistory } from "@codemirror/commands";
export { bracketMatching, HighlightStyle, LRLanguage, syntaxHighlighting } from "@codemirror/language";
export { search, searchKeymap } from "@codemirror/search";
export { Compartment } from "@codemirror/state";
export { EditorView, highlightSpecialChars, keymap, lineNumbers } from "@codemirror/view";
export { tags } from "@lezer/highlight";
export { parser as jsonGrammar } from "@lezer/json";
export { parser as xmlGrammar } from "@lezer/xml";
export { parser as yamlGrammar } from "@lezer/yaml";
export { parseXml } from "@rgrove/parse-xml";
export { isAlias, parseAllDocuments as parseYaml, visit as visitYaml } from "yaml";
