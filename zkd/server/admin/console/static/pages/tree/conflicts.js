// The parts of an action's undo that concern other clients: conflicts, and what is still different.

import { readable } from "../../lib/bytes.js";
import { count, plural } from "../../lib/format.js";
import { html } from "../../lib/libraries.js";
import { Choice } from "../../parts/controls.js";
import { Diff } from "../../parts/diff.js";
import { Notice } from "../../parts/layout.js";
import { Message, Text } from "../../parts/text.js";
import { aclText } from "./acl.js";

const STATES = [
  ["newer", "Keep the newer"],
  ["older", "Take the older"],
];
const REASONS = {
  newer: "another client has written or deleted it since",
  not_empty: "it has a child that stays",
  ephemeral: "it or an ancestor is ephemeral",
  type: "it was created again with another type",
};

const Path = ({ path }) => html`<span class="mono"><${Text} value=${path} /></span>`;

function stateText(state) {
  if (state === null) return "(the znode does not exist)";
  const data = state.omitted ? "(the history omits the value)" : readable(state);
  return `${data}${state.truncated ? "…" : ""}\n${aclText(state.acl)}`;
}

/** The conflicts of a plan. `onDecide` gets the parameters `conflicts` and `older` of the next plan. */
export function Conflicts({ plan: { conflicts, conflict_count }, onDecide }) {
  if (!conflict_count) return null;
  const isWhole = conflicts.length === conflict_count;
  const chosen = new Set(conflicts.map((one) => one.chosen));
  function decide(path, state) {
    const older = conflicts.filter((one) => (one.path === path ? state : one.chosen) === "older");
    onDecide({ older: older.map((one) => one.path).join("\n") });
  }
  const conflict = ({ path, chosen: own, newer, older }, index) => html`
    <details class="difference" key=${path} open=${index === 0}>
      <summary>Conflict at <${Path} path=${path} /> <span class="note">− newer, + older; gets the ${own}</span></summary>
      <${Diff} label="The two states" before=${stateText(newer)} after=${stateText(older)}
        same="The states differ, but not in the text that is compared." />
      ${
        isWhole &&
        html`
          <div>
            <${Choice} label="State of this znode" options=${STATES} value=${own}
              onChange=${(state) => decide(path, state)} />
          </div>
        `
      }
    </details>
  `;
  return html`
    <${Notice} tone="warning" title=${`Other clients have since written ${plural(conflict_count, "znode")}`}>
      ${
        conflict_count > 1 &&
        html`<${Choice} label="State of all these znodes" options=${STATES.map(([state, title]) => [state, `${title} for all`])}
          value=${chosen.size === 1 && conflicts[0].chosen} onChange=${(state) => onDecide({ conflicts: state })} />`
      }
    <//>
    ${conflicts.map(conflict)}
    ${
      !isWhole &&
      html`<p class="note">To see all ${count(conflict_count)} conflicts, or to decide each, use zkd undo.</p>`
    }
  `;
}

/** What differs from the state before the action, although the plan was or will be carried out. */
export function Remains({ plan: { kept, more_open, lost_ephemerals, history_gap, still_different }, title }) {
  if (!still_different && !history_gap) return null;
  const unlisted = still_different - kept.length - more_open.length - lost_ephemerals.length;
  const lost = ({ path, session, address }) => html`
    <li>
      Session <span class="mono">${session}</span>${address && ` (${address})`} has lost the ephemeral
      ${" "}<${Path} path=${path} />. Restart that client.
    </li>
  `;
  const opened = ({ path, gains }) => html`
    <li>
      <${Path} path=${path} /> is more open than before:
      ${" "}<${Text} value=${gains.map((gain) => `${gain.scheme}:${gain.id} gains ${gain.perms}`).join(", ")} />.
    </li>
  `;
  return html`
    <${Notice} tone="warning" title=${title}>
      <ul>
        ${history_gap && html`<li><${Message} value=${history_gap} /></li>`}
        ${lost_ephemerals.map(lost)}
        ${more_open.map(opened)}
        ${kept.map(({ path, reason }) => html`<li><${Path} path=${path} /> is kept: ${REASONS[reason] ?? reason}.</li>`)}
        ${unlisted > 0 && html`<li>and ${count(unlisted)} more</li>`}
      </ul>
    <//>
  `;
}
