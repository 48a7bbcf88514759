// The changes of a subtree with its deleted znodes. The changes of an action with one operation are one entry.

import { count, moment, plural } from "../../lib/format.js";
import { html, useContext, useState } from "../../lib/libraries.js";
import { useScan } from "../../lib/load.js";
import { link } from "../../lib/router.js";
import { Choice, Search } from "../../parts/controls.js";
import { Badge } from "../../parts/layout.js";
import { OpensSessions } from "../../parts/links.js";
import { Loaded } from "../../parts/states.js";
import { Text } from "../../parts/text.js";
import { Mark } from "./conflicts.js";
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

/** The author of an entry, as a button that lists only its changes. The port of one of many sessions says nothing. */
function By({ change, onFilter }) {
  const { author, sessions, address } = change;
  const shown = sessions > 1 ? { ...change, address: address?.replace(/:\d+$/, "") } : change;
  const button = (client) => html`
    <button type="button" class="as-link" title="Show only the changes of this author"
      onClick=${() => onFilter(author)}>${client}</button>
  `;
  return html`
    <${Author} change=${shown} wrap=${author ? button : undefined} />
    ${sessions > 1 && ` · ${plural(sessions, "session")}`}
  `;
}

function Status({ change: { undone, partly_undone, is_undo, undo } }) {
  const [tone, title, mark] = undone
    ? ["good", "Undone", undone]
    : partly_undone
      ? ["warning", "Partly undone", partly_undone]
      : ["accent", undo ? "Undo" : is_undo && "Restore", undo];
  return title && html`<p><${Badge} tone=${tone}>${title}<//> ${mark && html`<${Mark} mark=${mark} />`}</p>`;
}

function Entry({ change, onUndo, onFilter }) {
  const { op, complete, first_zxid, action, action_path, undone, partly_undone } = change;
  const canUndo = onUndo && (complete || op !== "delete") && op !== "reconfig";
  const undo = () => onUndo({ path: action_path, action });
  const title = undone ? "Review…" : partly_undone ? "Undo the rest…" : "Undo…";
  return html`
    <li class="run">
      <span><${Badge} tone=${undone ? "" : TONES[op]}>${OPERATIONS[op] ?? op}<//></span>
      <div>
        <p><${Subject} change=${change} /></p>
        <p class="note">
          <time>${moment(change.time_ms)}</time> · <${By}
            change=${change} onFilter=${onFilter} /> · from zxid <span class="mono">${first_zxid}</span>
          ${!complete && " · It may have begun earlier than this entry shows: see zkd undo --plan."}
        </p>
        <${Status} change=${change} />
      </div>
      ${canUndo && html`<button type="button" class="button ${undone ? "quiet" : ""}" onClick=${undo}>${title}</button>`}
    </li>
  `;
}

/** The folded entries of one author, the newest first. */
function Routine({ changes, onFilter, onUnfold }) {
  const [newest] = changes;
  const total = (some) => some.reduce((sum, change) => sum + change.count, 0);
  const deletes = total(changes.filter((change) => change.op === "delete"));
  const paths = [...new Set(changes.map((change) => change.path))];
  const place = (path, index) => html`${index > 0 && ", "}<${HistoryLink} path=${path} tab="changes" />`;
  const since = Math.min(...changes.map((change) => change.first_time_ms));
  return html`
    <li class="run">
      <span><${Badge}>Routine<//></span>
      <div>
        <p>
          ${plural(total(changes), "write")} in ${paths.slice(0, NAMED).map(place)}${paths.length > NAMED && " and more"}
          ${deletes > 0 && html` <span class="muted">with ${plural(deletes, "deletion")}</span>`}
        </p>
        <p class="note">
          <time>${moment(since)}</time> to <time>${moment(newest.time_ms)}</time> · <${By}
            change=${{ ...newest, cause: null }} onFilter=${onFilter} />
        </p>
      </div>
      <button type="button" class="button quiet" onClick=${() => onUnfold(newest.author)}>Show each</button>
    </li>
  `;
}

export function SubtreeChanges({ path, me, onChange }) {
  const [op, setOp] = useState("");
  const [by, setBy] = useState("");
  const [routine, setRoutine] = useState("fold");
  const seesAuthors = useContext(OpensSessions);
  const [round, setRound] = useState(0);
  const { ask, view, restores } = useRestore(path, me, onChange);
  const scan = useScan("history/subtree", { path, op, by, routine }, "changes", `${round} ${restores}`);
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
  function unfold(author) {
    setBy(author ?? by);
    setRoutine("");
  }
  // The folded entries of one author, on all pages, share the row of the newest. A single deletion is never folded.
  const isMarked = (change) => change.is_undo || change.undone || change.partly_undone;
  const isFolded = (one) => !one.action || (routine && one.routine && one.op !== "delete" && !isMarked(one));
  function item(change, _, changes) {
    const own = isFolded(change) ? changes.filter((other) => isFolded(other) && other.author === change.author) : [];
    if (change.action && own.length < 2)
      return html`<${Entry} change=${change} onUndo=${me.may_write && ask} onFilter=${setBy} />`;
    return own[0] === change && html`<${Routine} changes=${own} onFilter=${setBy} onUnfold=${unfold} />`;
  }
  const none = by
    ? "An author is a whole login such as digest:deploy, an address, or a session ID"
    : "The history has none in this subtree that you may see";
  const list = () => html`
    <${ChangeList} scan=${scan} kind="runs" item=${item} title=${op ? "No deletions found" : "No changes found"}
      none=${none} notes=${notes} />
  `;
  return html`
    ${view}
    <div class="toolbar">
      <${Choice} label="Kind of changes" options=${FILTERS} value=${op} onChange=${setOp} />
      ${seesAuthors && html`<${Search} label="Filter by author" value=${by} onSearch=${setBy} live=${false} />`}
      <div class="actions">
        ${!routine && html`<button type="button" class="button" onClick=${() => setRoutine("fold")}>Fold routine writes</button>`}
        <button type="button" class="button" onClick=${() => setRound(round + 1)}>Refresh</button>
      </div>
    </div>
    <${Loaded} result=${scan}>${list}<//>
  `;
}
