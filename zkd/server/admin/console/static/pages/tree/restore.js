// The dialog that shows the plan of a restore, and carries out exactly that plan.

import { send } from "../../lib/api.js";
import { readable } from "../../lib/bytes.js";
import { count, moment, plural } from "../../lib/format.js";
import { html, useState } from "../../lib/libraries.js";
import { useLoad } from "../../lib/load.js";
import { Choice } from "../../parts/controls.js";
import { Confirm } from "../../parts/dialog.js";
import { Diff } from "../../parts/diff.js";
import { Alert, Badge, Notice } from "../../parts/layout.js";
import { Loading } from "../../parts/states.js";
import { Message, Text } from "../../parts/text.js";
import { aclText, Grants } from "./acl.js";
import { Conflicts, Remains } from "./conflicts.js";

// The server takes up to 20 s for a plan, and 60 s for the writes.
const PATIENCE_MS = 120000;
const PARTS = [
  ["setData", "Data"],
  ["setAcl", "ACL"],
  ["", "Data and ACL"],
];
const STEPS = {
  create: ["Create", "good"],
  change: ["Change", "accent"],
  delete: ["Delete", "critical"],
  skip: ["Skip", "warning"],
};
const DETAILS = {
  data: "data",
  acl: "ACL",
  both: "data and ACL",
  ephemeral: "ephemeral",
  omitted: "the history omits its value",
  unreadable: "you may not read it",
  hidden_children: "some deleted children do not return, and you may not see them",
  unwritable: "you may not write it",
  not_empty: "it keeps a child",
  type: "keeps its present type",
};

/** The operations that are undone alone: the dialog's title, and what it leaves as it is. */
const UNDOABLE = {
  setData: ["Restore the earlier data?", "ACLs stay as they are."],
  setAcl: ["Restore the earlier ACL?", "Data stays as it is."],
};
const LIMITS = { hard_quota: "hard quota", soft_quota: "soft quota", tenant: "limit of the tenant" };
const NAMED = 5;

export const zxidBefore = (zxid) => `0x${(BigInt(zxid) - 1n).toString(16)}`;

/** The counts of a plan that are not zero, as they read afterwards. */
const outcome = (plan) =>
  ["created", "changed", "deleted", "skipped"]
    .filter((name) => plan[name])
    .map((name) => `${count(plan[name])} ${name}`)
    .join(", ");

/** Who gains access, and which limits are exceeded. */
function Consequences({ plan: { op, widened, widened_acls, gains, admitted, admitted_to_created, exceeded_limits } }) {
  const limit = ({ kind, name, unit, limit: most, usage }) => html`
    <li>
      The ${LIMITS[kind]}
      ${
        name !== null &&
        html` <span class="mono"><${Text} value=${name} /></span>: ${count(usage)} of ${count(most)} ${unit}`
      }
    </li>
  `;
  const paths = widened_acls.slice(0, NAMED).map((one) => one.path);
  const where = `At ${paths.join(", ")}${widened > paths.length ? ` and ${count(widened - paths.length)} more` : ""}:`;
  const title = op === "setData" ? "More users can read the earlier data than before" : "This widens access";
  return html`
    ${
      widened > 0 &&
      html`
        <${Notice} tone="warning" title=${title}>
          <${Text} value=${where} />
          <${Grants} grants=${gains} verb="gains" />
        <//>
      `
    }
    ${
      admitted > 0 &&
      html`
        <${Notice} title="Deleted znodes return with their ACLs">
          <${Grants} grants=${admitted_to_created} total=${admitted} verb="gets" />
        <//>
      `
    }
    ${
      exceeded_limits.length > 0 &&
      html`<${Notice} tone="warning" title="This exceeds limits"><ul>${exceeded_limits.map(limit)}</ul><//>`
    }
  `;
}

/** What the restore does to the data and the ACL of one znode. */
function Difference({ difference: { path, data, acl }, open }) {
  const [isOpen, setOpen] = useState(open);
  const sides = () => html`
    ${
      data?.some((side) => (side.decompressed ?? side).truncated) &&
      html`<p class="note">Only the beginning of the data is compared.</p>`
    }
    ${
      data &&
      html`
        <${Diff} label="Difference of the data" before=${readable(data[0])} after=${readable(data[1])}
          same="The bytes differ, but not the text that is compared." />
      `
    }
    ${
      acl &&
      html`
        <${Diff} label="Difference of the ACL" before=${aclText(acl[0])} after=${aclText(acl[1])}
          same="The ACLs differ only in password hashes." />
      `
    }
  `;
  return html`
    <details class="difference" open=${isOpen} onToggle=${({ target }) => setOpen(target.open)}>
      <summary>
        Difference at <span class="mono"><${Text} value=${path} /></span> <span class="note">− now, + afterwards</span>
      </summary>
      ${isOpen && sides()}
    </details>
  `;
}

function Plan({ plan, onDecide }) {
  const { created, changed, deleted, skipped, steps } = plan;
  const unlisted = created + changed + deleted + skipped - steps.length;
  const figure = ([op, number]) =>
    html`<div><dt>${STEPS[op][0]}</dt><dd class=${number ? "" : "muted"}>${count(number)}</dd></div>`;
  const step = ({ op, path, detail }) => html`
    <li>
      <${Badge} tone=${STEPS[op][1]}>${STEPS[op][0]}<//>
      <span>
        <span class="mono"><${Text} value=${path} /></span>
        ${detail && html` <span class="note">${DETAILS[detail] ?? detail}</span>`}
      </span>
    </li>
  `;
  return html`
    <dl class="plan-counts">
      ${Object.entries({ create: created, change: changed, delete: deleted, skip: skipped }).map(figure)}
    </dl>
    ${
      steps.length > 0 &&
      html`
        <div class="plan" role="group" aria-label="Plan" tabindex="0">
          <ul>
            ${steps.map(step)}
            ${unlisted > 0 && html`<li class="note">and ${plural(unlisted, "more znode")}</li>`}
          </ul>
        </div>
      `
    }
    <${Conflicts} plan=${plan} onDecide=${onDecide} />
    <${Remains} plan=${plan} title="Still different afterward" />
    <${Consequences} plan=${plan} />
    ${plan.differences.map(
      (one, index) => html`<${Difference} key=${one.path} difference=${one} open=${index === 0} />`,
    )}
    ${
      changed > plan.differences.length &&
      html`<p class="note">For the other differences, see the History of each znode.</p>`
    }
    ${plan.refusals.map(
      (text) => html`<${Notice} tone="critical" title="This would be refused"><${Message} value=${text} /><//>`,
    )}
    ${created + changed + deleted === 0 && html`<p>There is nothing to restore.</p>`}
    ${
      !plan.shows_deleted &&
      html`
        <p class="note">
          Deleted znodes are not restored, because you lack the delete permission on this znode and on its parent.
        </p>
      `
    }
  `;
}

function Restore({ path, zxid, scope, op: firstOp, action, offersParts, onDone, onClose }) {
  const [op, setOp] = useState(firstOp);
  const [round, setRound] = useState(0);
  const [decisions, setDecisions] = useState({});
  const parameters = { path, zxid, scope, op, action, ...decisions };
  const [title, kept] = UNDOABLE[op] ?? [action ? "Undo this action?" : "Restore this version?"];
  // An error is part of the result: a plan is too expensive to be repeated unasked.
  const load = () => send("GET", "restore", parameters, undefined, PATIENCE_MS).catch((error) => ({ error }));
  const { data } = useLoad(`${JSON.stringify(parameters)} ${round}`, load);
  const isReady = data?.created + data?.changed + data?.deleted > 0;
  const subject = action
    ? `: a client ${data?.summary ?? "changed znodes"} here. What other clients have done since is kept.`
    : html` as it was at ${data?.time_ms && `${moment(data.time_ms)}, `}zxid <span class="mono">${zxid}</span>.`;

  async function restore() {
    try {
      onDone(await send("POST", "restore", parameters, { plan: data.plan }, PATIENCE_MS));
    } catch (error) {
      setRound(round + 1);
      throw error;
    }
  }

  return html`
    <${Confirm} title=${title} verb=${data?.deleted && !data.created && !data.changed ? "Delete" : "Restore"} kind="wide"
      tone=${data?.deleted || data?.widened ? "danger" : "primary"} disabled=${!isReady} onConfirm=${restore}
      onClose=${onClose}>
      <p>
        <span class="mono"><${Text} value=${path} /></span>${subject}
        ${scope === "znode" && " Its children stay as they are."}
        ${kept && ` ${kept}`}
      </p>
      ${
        offersParts &&
        html`<div><${Choice} label="What to restore" options=${PARTS} value=${op} onChange=${setOp} /></div>`
      }
      ${!data && html`<${Loading} />`}
      <${Alert} error=${data?.error} tone="warning" title="There is no plan" />
      ${data?.plan && html`<${Plan} plan=${data} onDecide=${setDecisions} />`}
    <//>
  `;
}

/**
 * Returns `ask({ path, zxid, scope, op, offersParts })` or `ask({ path, action })`, which opens the dialog, and
 * `view`, which has the dialog and the result of the last restore. `restores` counts the restores.
 */
export function useRestore(onChange) {
  const [wish, setWish] = useState(null);
  const [last, setLast] = useState({ restores: 0 });
  const done = (plan) => {
    setLast({ plan, restores: last.restores + 1 });
    onChange();
  };
  const view = html`
    ${
      last.plan &&
      html`
        <${Notice} tone="good" role="status" title="Restored">
          <span class="mono"><${Text} value=${last.plan.path} /></span>: ${outcome(last.plan)}.
        <//>
      `
    }
    ${last.plan && html`<${Remains} plan=${last.plan} title="Still different" />`}
    ${last.plan && html`<${Consequences} plan=${last.plan} />`}
    ${wish && html`<${Restore} ...${wish} onDone=${done} onClose=${() => setWish(null)} />`}
  `;
  return { ask: setWish, view, restores: last.restores };
}
