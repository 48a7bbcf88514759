// The dialog that shows the plan of a restore, and carries out exactly that plan.

import { send } from "../../lib/api.js";
import { readable } from "../../lib/bytes.js";
import { userOf } from "../../lib/drafts.js";
import { count, moment, plural } from "../../lib/format.js";
import { html, useEffect, useRef, useState } from "../../lib/libraries.js";
import { useLoad } from "../../lib/load.js";
import { link } from "../../lib/router.js";
import { Choice } from "../../parts/controls.js";
import { Confirm } from "../../parts/dialog.js";
import { Diff } from "../../parts/diff.js";
import { IconButton } from "../../parts/icon.js";
import { Alert, Badge, Notice } from "../../parts/layout.js";
import { Loading } from "../../parts/states.js";
import { Message, Text } from "../../parts/text.js";
import { aclText, Grants } from "./acl.js";
import { Conflicts, Mark, Path, Remains, Unfinished } from "./conflicts.js";

// The server takes up to 60 s for a plan, and 60 s for the writes.
const PATIENCE_MS = 180000;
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

/** The result of the last restore, with the user and the znode on whose page it is shown. */
let last = {};

export const zxidBefore = (zxid) => `0x${(BigInt(zxid) - 1n).toString(16)}`;

const hasWrites = (plan) => plan.created + plan.changed + plan.deleted > 0;

/** The counts of a plan that are not zero, as they read afterwards. Missing znodes have a notice of their own. */
const outcome = (plan) =>
  ["created", "changed", "deleted", "skipped"]
    .filter((name) => plan[name] && !(name === "skipped" && plan.missing))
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

/** Says that the action is a part of a larger one, and leads to the changes at its top. */
function PartOf({ whole, onLeave }) {
  return (
    whole &&
    html`
      <${Notice} tone="warning" title="This is only a part of the action">
        The whole action ${whole.summary} in <a class="mono" href=${link("tree", { path: whole.path, tab: "changes" })}
          onClick=${onLeave}><${Text} value=${whole.path} /></a>.
      <//>
    `
  );
}

function Plan({ plan, decisions, onDecide }) {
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
    <${Unfinished} plan=${plan} />
    <${Conflicts} plan=${plan} decisions=${decisions} onDecide=${onDecide} />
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
    ${
      !hasWrites(plan) &&
      html`<p>${plan.finished === false ? "There is nothing that you may restore." : "There is nothing to restore."}</p>`
    }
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

function Restore({ path, zxid, op: firstOp, action, offersParts, onDone, onClose }) {
  const [op, setOp] = useState(firstOp);
  const [round, setRound] = useState(0);
  const [decisions, setDecisions] = useState({});
  const parameters = action ? { path, action, ...decisions } : { path, zxid, op, scope: "znode" };
  const [title, kept] = UNDOABLE[op] ?? [action ? "Undo this action?" : "Restore this version?"];
  const key = `${JSON.stringify(parameters)} ${round}`;
  // An error is part of the result: a plan is too expensive to be repeated unasked.
  const load = () =>
    send("GET", "restore", parameters, undefined, PATIENCE_MS).then(
      (plan) => ({ key, plan }),
      (error) => ({ key, error }),
    );
  // The last plan stays until the next one has come, and with it the focus and the scroll position.
  const { data: { key: loaded, plan, error } = {} } = useLoad(key, load, { keep: true });
  const isReady = loaded === key && plan && hasWrites(plan);
  const subject = action
    ? `: a client ${plan?.summary ?? "changed znodes"} here. What other clients have done since is kept.`
    : html` as it was at ${plan?.time_ms && `${moment(plan.time_ms)}, `}zxid <span class="mono">${zxid}</span>.
        ${" "}Its children stay as they are.`;
  // The error of a restore follows the plan, which can be longer than the dialog.
  const start = useRef();
  useEffect(() => {
    if (round) start.current.closest("dialog").scrollTo(0, start.current.closest("form").offsetHeight);
  }, [round]);

  async function restore() {
    try {
      const result = await send("POST", "restore", parameters, { plan: plan.plan }, PATIENCE_MS);
      onDone({ ...result, part_of: plan.part_of });
    } catch (failure) {
      setRound(round + 1);
      throw failure;
    }
  }

  return html`
    <${Confirm} title=${title} verb=${plan?.deleted && !plan.created && !plan.changed ? "Delete" : "Restore"}
      kind="wide restore" tone=${plan?.deleted || plan?.widened ? "danger" : "primary"} disabled=${!isReady}
      onConfirm=${restore} onClose=${onClose}>
      <p ref=${start}><${Path} path=${path} />${subject}${kept && ` ${kept}`}</p>
      ${
        offersParts &&
        html`<div><${Choice} label="What to restore" options=${PARTS} value=${op} onChange=${setOp} /></div>`
      }
      ${!loaded && html`<${Loading} />`}
      <${Alert} error=${error} tone="warning" title="There is no plan" />
      ${
        plan?.undone &&
        html`
          <${Notice} tone="good">
            This action was already undone <${Mark} mark=${plan.undone} />.
            ${plan.conflict_count > 0 && " You can still take the older state in a conflict."}
          <//>
        `
      }
      ${
        plan?.partly_undone &&
        html`<${Notice}>This action was partly undone <${Mark} mark=${plan.partly_undone} />. The plan has the rest.<//>`
      }
      <${PartOf} whole=${plan?.part_of} onLeave=${onClose} />
      ${plan && html`<${Plan} plan=${plan} decisions=${decisions} onDecide=${setDecisions} />`}
    <//>
  `;
}

function Result({ result, onDismiss }) {
  const isPartial =
    result.missing > 0 || result.finished === false || result.part_of || (!result.action && result.skipped);
  const isRepeat = result.undone && !hasWrites(result);
  const title = isRepeat ? "Nothing was changed" : isPartial ? "Partly restored" : "Restored";
  return html`
    <div class="result">
      <${Notice} tone=${isPartial ? "warning" : "good"} role="status" title=${title}
        action=${html`<${IconButton} label="Dismiss" icon="close" onClick=${onDismiss} />`}>
        <${Path} path=${result.path} />: ${
          isRepeat ? html`already undone <${Mark} mark=${result.undone} />` : outcome(result)
        }.
      <//>
      <${Unfinished} plan=${result} isDone />
      <${PartOf} whole=${result.part_of} />
      <${Remains} plan=${result} title="Still different" />
      <${Consequences} plan=${result} />
    </div>
  `;
}

/**
 * Returns `ask({ path, zxid, op, offersParts })` or `ask({ path, action })`, which opens the dialog, and `view`, which
 * has the dialog and the result of the last restore on the page of the znode `path`. `restores` counts the restores.
 */
export function useRestore(path, me, onChange) {
  const [wish, setWish] = useState(null);
  const [restores, setRestores] = useState(0);
  const [, setShown] = useState(last);
  const place = JSON.stringify([userOf(me), path]);
  function show(result) {
    last = { place, result };
    setShown(last);
  }
  function done(result) {
    show(result);
    setRestores(restores + 1);
    onChange();
  }
  const view = html`
    ${last.place === place && last.result && html`<${Result} result=${last.result} onDismiss=${() => show(null)} />`}
    ${wish && html`<${Restore} ...${wish} onDone=${done} onClose=${() => setWish(null)} />`}
  `;
  return { ask: setWish, view, restores };
}
