// The lines that differ between two texts, with a few unchanged ones around them. Changed words are marked.

import { plural } from "../lib/format.js";
import { diffArrays, diffLines, html, useMemo } from "../lib/libraries.js";
import { Text } from "./text.js";

const CONTEXT = 3;
const MAX_LINES = 2000;
const TIMEOUT_MS = 500;
const SIGNS = { added: "+", removed: "−" };
const WORD = /[\p{L}\p{M}\p{N}_]+|./gsu;
const MAX_CHANGED_WORDS = 200;

/** Adds `words` to a removed block and to the added block after it: for each line, a list of { text, changed }. */
function markWords(removed, added, timeout) {
  const limits = { timeout, maxEditLength: MAX_CHANGED_WORDS };
  const runs = diffArrays(removed.value.match(WORD), added.value.match(WORD), limits);
  if (!runs) return;
  for (const block of [removed, added]) {
    block.words = [[]];
    for (const run of runs.filter((own) => !(block.added ? own.removed : own.added))) {
      for (const [index, text] of run.value.join("").split("\n").entries()) {
        if (index) block.words.push([]);
        if (text) block.words.at(-1).push({ text, changed: run.added || run.removed });
      }
    }
  }
}

/** A line that has changed as a whole needs no marks. */
function Words({ kind, text, words }) {
  if (!words?.some(({ changed }) => !changed)) return html`<${Text} value=${text} lines />`;
  const mark = kind === "added" ? "ins" : "del";
  const run = (own) => html`<${own.changed ? mark : "span"}><${Text} value=${own.text} lines /><//>`;
  return html`<span>${words.map(run)}</span>`;
}

function linesOf(before, after) {
  const changes = diffLines(`${before}\n`, `${after}\n`, { timeout: TIMEOUT_MS }) ?? [
    { removed: true, value: `${before}\n` },
    { added: true, value: `${after}\n` },
  ];
  const deadline = Date.now() + TIMEOUT_MS;
  for (const [index, change] of changes.entries()) {
    const left = deadline - Date.now();
    if (change.removed && changes[index + 1]?.added && left > 0) markWords(change, changes[index + 1], left);
  }
  return changes.flatMap((change, index) => {
    const kind = change.added ? "added" : change.removed ? "removed" : "same";
    const lines = change.value
      .slice(0, -1)
      .split("\n")
      .map((text, number) => ({ kind, text, words: change.words?.[number] }));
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
  if (before === after) return html`<p class="muted">${same}</p>`;
  const line = (own) => html`
    <div class=${own.kind}><span class="sign">${SIGNS[own.kind] ?? " "}</span><${Words} ...${own} /></div>
  `;
  return html`
    <div class="diff" role="group" aria-label=${label} tabindex="0">
      ${lines.slice(0, MAX_LINES).map(line)}
      ${lines.length > MAX_LINES && line({ kind: "gap", text: plural(lines.length - MAX_LINES, "more line") })}
    </div>
  `;
}
