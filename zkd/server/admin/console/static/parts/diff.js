// The lines that differ between two texts, with a few unchanged ones around them.

import { plural } from "../lib/format.js";
import { diffLines, html, useMemo } from "../lib/libraries.js";
import { Text } from "./text.js";

const CONTEXT = 3;
const MAX_LINES = 2000;
const TIMEOUT_MS = 500;
const SIGNS = { added: "+", removed: "−" };

function linesOf(before, after) {
  const changes = diffLines(`${before}\n`, `${after}\n`, { timeout: TIMEOUT_MS }) ?? [
    { removed: true, value: `${before}\n` },
    { added: true, value: `${after}\n` },
  ];
  return changes.flatMap((change, index) => {
    const kind = change.added ? "added" : change.removed ? "removed" : "same";
    const lines = change.value
      .slice(0, -1)
      .split("\n")
      .map((text) => ({ kind, text }));
    if (change.value === "\n" && (change.added ? after : before) === "") return [];
    const head = index === 0 ? 0 : CONTEXT;
    const tail = index === changes.length - 1 ? 0 : CONTEXT;
    const skipped = lines.length - head - tail;
    if (kind !== "same" || skipped < 2) return lines;
    const gap = { kind: "gap", text: `${plural(skipped, "unchanged line")}` };
    return [...lines.slice(0, head), gap, ...lines.slice(lines.length - tail)];
  });
}

export function Diff({ before, after, label, same = "The data is identical." }) {
  const lines = useMemo(() => linesOf(before, after), [before, after]);
  if (before === after) return html`<p class="muted padded">${same}</p>`;
  const line = ({ kind, text }) => html`
    <div class=${kind}><span class="sign">${SIGNS[kind] ?? " "}</span><${Text} value=${text} lines /></div>
  `;
  return html`
    <div class="diff" role="group" aria-label=${label} tabindex="0">
      ${lines.slice(0, MAX_LINES).map(line)}
      ${lines.length > MAX_LINES && line({ kind: "gap", text: plural(lines.length - MAX_LINES, "more line") })}
    </div>
  `;
}
