// The dialog that edits all ACLs of a subtree: it shows a plan, and then carries out that plan.

import { send } from "../../lib/api.js";
import { count, plural } from "../../lib/format.js";
import { html, useLayoutEffect, useRef, useState } from "../../lib/libraries.js";
import { useApi } from "../../lib/load.js";
import { Choice } from "../../parts/controls.js";
import { Confirm } from "../../parts/dialog.js";
import { Notice } from "../../parts/layout.js";
import { Loaded } from "../../parts/states.js";
import { Text } from "../../parts/text.js";
import { Entries, Grants, newEntry, sent } from "./acl.js";
import { Some } from "./subtree.js";

// The server takes up to 20 s for a plan, and 10 s for the writes of one request.
const PATIENCE_MS = 60000;
const MODES = [
  ["add", "Grant"],
  ["remove", "Revoke"],
  ["replace", "Replace"],
];
const EFFECTS = {
  add: "Each ACL gets these permissions, and keeps its other entries.",
  remove: "Each ACL loses these permissions, and keeps its other entries.",
  replace: "Each ACL is replaced by these entries.",
};
const SKIPS = {
  unreadable: "You may not read them, so the znodes below them are skipped too.",
  no_admin: "You lack the admin permission.",
  empty: "Their ACLs would have no entry left.",
  too_long: "Their ACLs would exceed acl.limit.entries or acl.limit.bytes.",
  invalid: "Their ACLs have an entry that this server does not accept.",
};

function Plan({ plan: { changed, unchanged, skipped, locked_out, gains, losses } }) {
  const shown = useRef();
  useLayoutEffect(() => shown.current.scrollIntoView({ block: "nearest" }), []);
  const figures = {
    Change: changed,
    Unchanged: unchanged,
    Skip: Object.values(skipped).reduce((sum, some) => sum + some.count, 0),
  };
  const figure = ([name, number]) =>
    html`<div><dt>${name}</dt><dd class=${number ? "" : "muted"}>${count(number)}</dd></div>`;
  const grants = (found, tone, title, verb) =>
    found.count > 0 &&
    html`
      <${Notice} tone=${tone} title=${title}><${Grants} grants=${found.entries} total=${found.count} verb=${verb} /><//>
    `;
  return html`
    <div class="acl-plan" role="status" ref=${shown}>
      <dl class="plan-counts">${Object.entries(figures).map(figure)}</dl>
      <${Some} some=${locked_out} tone="critical"
        title="You would lock yourself out of ${plural(locked_out.count, "znode")}">
        You could no longer read them, or no longer change their ACLs.
      <//>
      ${grants(gains, "warning", "This widens access", "gains")}
      ${grants(losses, "info", "This narrows access", "loses")}
      ${Object.entries(skipped).map(
        ([reason, some]) => html`
          <${Some} some=${some} title="${plural(some.count, "znode")} skipped">${SKIPS[reason]}<//>
        `,
      )}
      ${changed === 0 && html`<p>There is nothing to change.</p>`}
    </div>
  `;
}

export function SubtreeAclEditor({ path, me, onDone, onClose }) {
  const base = useApi("acl", { path });
  const [mode, setMode] = useState("add");
  const [edited, setEdited] = useState({});
  const [planned, setPlanned] = useState(null);
  const [changed, setChanged] = useState(null);
  const [work] = useState(() => new AbortController());
  useLayoutEffect(() => () => work.abort(), []);
  const schemes = base.data?.schemes.filter((name) => mode !== "remove" || name !== "auth");
  const first = () =>
    mode === "replace" ? base.data.acl : [{ ...newEntry(me, schemes), ...(mode === "remove" && { perms: "cdrwa" }) }];
  const entries = edited[mode] ?? (base.data && first());
  const edit = entries && { mode, acl: sent(entries) };
  // A plan counts only for the entries for which it was made.
  const key = JSON.stringify(edit);
  const plan = planned?.key === key ? planned?.plan : undefined;
  const locksOut = plan?.locked_out.count > 0;

  async function showPlan() {
    setPlanned({ key, plan: await send("POST", "subtree/acl/plan", { path }, edit, PATIENCE_MS) });
    return false;
  }

  async function change() {
    try {
      setChanged(0);
      for (let step = plan; !step.complete && !work.signal.aborted;) {
        step = await send("POST", "subtree/acl", { path }, { ...edit, plan: step.plan, force: locksOut }, PATIENCE_MS);
        const more = step.changed;
        setChanged((last) => last + more);
      }
    } catch (error) {
      setPlanned(null);
      throw error;
    } finally {
      setChanged(null);
      onDone();
    }
  }

  const form = () => html`
    <div><${Choice} label="Kind of edit" options=${MODES} value=${mode} onChange=${setMode} /></div>
    <p class="note">${EFFECTS[mode]} Znodes that clients create later get the ACLs that those clients choose.</p>
    <${Entries} entries=${entries} schemes=${schemes} me=${me} asksPassword=${mode !== "remove"}
      onChange=${(own) => setEdited({ ...edited, [mode]: own })} />
    ${plan && html`<${Plan} plan=${plan} />`}
    ${
      changed !== null &&
      plan &&
      html`<p class="note" role="status">Changed ${count(changed)} of ${count(plan.changed)}…</p>`
    }
  `;
  const verb = plan ? `Change ${plural(plan.changed, "ACL")}${locksOut ? " anyway" : ""}` : "Show plan";
  return html`
    <${Confirm} title="Edit the ACLs of a subtree" kind="wide" verb=${verb} tone=${locksOut ? "danger" : "primary"}
      disabled=${!entries?.length || plan?.changed === 0} onConfirm=${plan ? change : showPlan} onClose=${onClose}>
      <p><span class="mono"><${Text} value=${path} /></span> and all znodes below it.</p>
      <${Loaded} result=${base}>${form}<//>
    <//>
  `;
}
