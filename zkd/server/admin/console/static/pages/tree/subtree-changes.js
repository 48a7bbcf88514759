// The changes of a subtree with its deleted znodes. Many changes by one session are one entry.

import { count, moment, plural } from "../../lib/format.js";
import { html, useState } from "../../lib/libraries.js";
import { useScan } from "../../lib/load.js";
import { link } from "../../lib/router.js";
import { Choice } from "../../parts/controls.js";
import { Badge } from "../../parts/layout.js";
import { Loaded } from "../../parts/states.js";
import { Text } from "../../parts/text.js";
import { Author, ChangeList, OPERATIONS } from "./history.js";
import { useRestore } from "./restore.js";

const FILTERS = [
  ["", "All changes"],
  ["delete", "Deletions"],
];
const TONES = { create: "good", delete: "critical" };
const NAMED = 3;

function HistoryLink({ path, tab, text = path }) {
  return html`<a class="mono" href=${link("tree", { path, tab })}><${Text} value=${text} /></a>`;
}

function Subject({ change: { path, paths, tops, znodes, complete, count: times } }) {
  const bound = complete ? "" : "at least ";
  const amount = `${bound}${plural(znodes, "znode")}`;
  if (tops === 1) {
    const more = znodes > 1 ? amount : times > 1 && `${bound}${count(times)} times`;
    return html`
      <${HistoryLink} path=${path} tab=${znodes > 1 ? "changes" : "history"} />
      ${more && html` <span class="muted">${more}</span>`}
    `;
  }
  const name = (own, index) =>
    html`
      ${index > 0 && ", "}
      <${HistoryLink} path=${own} tab="changes" text=${own.slice(path.length).replace(/^\//, "") || own} />
    `;
  const named = paths.slice(0, NAMED);
  return html`
    ${amount} in <${HistoryLink} path=${path} tab="changes" />:
    ${" "}
    ${named.map(name)}
    ${tops > named.length && html` <span class="muted">and ${bound}${count(tops - named.length)} more</span>`}
  `;
}

function Entry({ change, onUndo }) {
  const { op, complete, first_zxid, action, action_path } = change;
  const canUndo = onUndo && (complete || op !== "delete") && op !== "reconfig";
  const undo = () => onUndo({ path: action_path, action });
  return html`
    <li class="run">
      <span><${Badge} tone=${TONES[op]}>${OPERATIONS[op] ?? op}<//></span>
      <div>
        <p><${Subject} change=${change} /></p>
        <p class="note">
          <time>${moment(change.time_ms)}</time> · <${Author}
            change=${change} /> · from zxid <span class="mono">${first_zxid}</span>
          ${!complete && " · It may have begun earlier than this entry shows: see zkd undo --plan."}
        </p>
      </div>
      ${canUndo && html`<button type="button" class="button" onClick=${undo}>Undo…</button>`}
    </li>
  `;
}

export function SubtreeChanges({ path, me, onChange }) {
  const [op, setOp] = useState("");
  const [round, setRound] = useState(0);
  const { ask, view, restores } = useRestore(onChange);
  const scan = useScan("history/subtree", { path, op }, "changes", `${round} ${restores}`);
  const unknown = new Set(scan.data?.map((change) => change.author_unknown).filter(Boolean));
  const notes = [
    scan.page?.earlier_changes,
    ...unknown,
    scan.page?.shows_deleted === false &&
      "Deleted znodes are not shown, because you lack the delete permission on this znode and on its parent.",
    scan.page?.only_named &&
      "Without a role, you see only the changes of znodes whose ACL names you. To sign in as the operator, open the link in `dataDir/console.url` on the server.",
    scan.page?.unknown_acls &&
      "Some changes are hidden, because the ACLs of their time were not found. zkd history shows them.",
    !me.may_write &&
      (me.write_enabled
        ? "Sign in to undo changes."
        : "The console is read-only (console.write). To undo a change, run zkd undo on a server."),
  ];
  const item = (change) => html`<${Entry} change=${change} onUndo=${me.may_write && ask} />`;
  const list = () => html`
    <${ChangeList} scan=${scan} kind="runs" item=${item} title=${op ? "No deletions found" : "No changes found"}
      none="The history has none in this subtree that you may see" notes=${notes} />
  `;
  return html`
    ${view}
    <div class="toolbar">
      <${Choice} label="Kind of changes" options=${FILTERS} value=${op} onChange=${setOp} />
      <div class="actions">
        <button type="button" class="button" onClick=${() => setRound(round + 1)}>Refresh</button>
      </div>
    </div>
    <${Loaded} result=${scan}>${list}<//>
  `;
}
