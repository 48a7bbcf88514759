// Markdown as elements. marked only splits it into tokens: HTML stays text, and links lead only to runbooks.

import { h, html, markdownTokens } from "../lib/libraries.js";
import { link } from "../lib/router.js";

const RUNBOOK = /^([a-z0-9-]+)\.md(#.*)?$/;
const MANUAL = /^\.\.\/([a-z0-9-]+\.md)(#.*)?$/;
const TAGS = {
  paragraph: "p",
  blockquote: "blockquote",
  strong: "strong",
  em: "em",
  del: "del",
  list_item: "li",
};

const elements = (tokens) => tokens.map(element);

function reference({ href, tokens, text }) {
  const runbook = href.match(RUNBOOK)?.[1];
  const page = href.match(MANUAL)?.[1];
  if (runbook)
    return html`<a href=${link("runbooks", { name: runbook === "README" ? null : runbook })}>${elements(tokens)}</a>`;
  if (page && text === page) return html`<code>docs/${page}</code>`;
  return html`${elements(tokens)}${page && html` <span class="muted">(docs/${page})</span>`}`;
}

/** Shows a block of code. In a `console` block, commands stand out from their output. */
function code({ text, lang }) {
  let continued = false;
  const line = (content) => {
    const command = lang !== "console" || continued || /^[$>] /.test(content);
    continued = command && content.endsWith("\\");
    return html`<span class=${command ? null : "muted"}>${`${content}\n`}</span>`;
  };
  return html`<pre tabindex="0">${text.split("\n").map(line)}</pre>`;
}

function table({ header, rows }) {
  const cell =
    (tag) =>
    ({ tokens }) =>
      h(tokens.length ? tag : "td", null, elements(tokens));
  return html`
    <div class="table" tabindex="0">
      <table>
        <thead><tr>${header.map(cell("th"))}</tr></thead>
        <tbody>${rows.map((row) => html`<tr>${row.map(cell("td"))}</tr>`)}</tbody>
      </table>
    </div>
  `;
}

function element(token) {
  if (Object.hasOwn(TAGS, token.type)) return h(TAGS[token.type], null, elements(token.tokens));
  switch (token.type) {
    case "heading":
      return token.depth > 1 && h(`h${token.depth}`, null, elements(token.tokens));
    case "list":
      return h(token.ordered ? "ol" : "ul", { start: token.start || null }, elements(token.items));
    case "codespan":
      return html`<code>${token.text}</code>`;
    case "code":
      return code(token);
    case "table":
      return table(token);
    case "link":
      return reference(token);
    case "space":
      return null;
    default:
      return token.tokens ? elements(token.tokens) : (token.text ?? token.raw);
  }
}

/** Shows a document without its title, which the page has. */
export function Markdown({ text }) {
  return html`<div class="prose">${elements(markdownTokens(text))}</div>`;
}
