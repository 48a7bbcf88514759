// The parts of an action's undo that concern other clients: conflicts, and what is still different.

import { readable } from "../../lib/bytes.js";
import { count, moment, plural } from "../../lib/format.js";
import { html } from "../../lib/libraries.js";
import { Choice } from "../../parts/controls.js";
import { Diff } from "../../parts/diff.js";
import { Notice } from "../../parts/layout.js";
import { UserName } from "../../parts/links.js";
import { Message, Text } from "../../parts/text.js";
import { aclText } from "./acl.js";

const STATES = [
  ["newer", "Keep the newer"],
  ["older", "Take the older"],
];
const REASONS = {
  not_empty: "it has a child that stays",
  ephemeral: "it or an ancestor is ephemeral",
  type: "it was created again with another type",
};

const NAMED = 5;
const MISSING = {
  unwritable: "you may not create",
  unreadable: "you may not read",
  omitted: "the history omits the value of",
};

export const Path = ({ path }) => html`<span class="mono"><${Text} value=${path} /></span>`;

function stateText(state) {
  if (state === null) return "(the znode does not exist)";
  const data = state.omitted ? "(the history omits the value)" : readable(state);
  return `${data}${state.truncated ? "…" : ""}\n${aclText(state.acl)}`;
}

const Who = ({ author, otherwise }) => (author ? html`<${UserName} user=${author} />` : otherwise);
const lines = (text) => (text ? text.split("\n") : []);
const groupKey = ({ author }) => author ?? "*";

/** Who ran an undo, if the user may know that, and when. */
export const Mark = ({ mark: { by, time_ms } }) =>
  html`${by && html`by <${UserName} user=${by} /> `}at <time>${moment(time_ms)}</time>`;

function States({ conflict: { newer, older } }) {
  return html`
    <${Diff} label="The two states" before=${stateText(newer)} after=${stateText(older)}
      same="The states differ, but not in the text that is compared." />
  `;
}

/**
 * The conflicts of a plan. `decisions` has the parameters `conflicts`, `older` and `older_routine`, and `onDecide`
 * gets those of the next plan. A choice is shown at once, also while its plan is being made.
 */
export function Conflicts({ plan: { conflicts, conflict_count, routine_conflicts }, decisions, onDecide }) {
  if (!conflict_count) return null;
  const rare = conflicts.filter((one) => !one.routine);
  const isWhole = routine_conflicts.reduce((sum, group) => sum + group.count, rare.length) === conflict_count;
  const keys = { older: rare.map((one) => one.path), older_routine: routine_conflicts.map(groupKey) };
  const olderOf = (name) => (decisions.conflicts === "older" ? keys[name] : lines(decisions[name]));
  const stateOf = (name, key) => (olderOf(name).includes(key) ? "older" : "newer");
  const chosen = new Set(Object.keys(keys).flatMap((name) => keys[name].map((key) => stateOf(name, key))));

  function choice(label, name, key) {
    function decide(state) {
      const next = { older: olderOf("older"), older_routine: olderOf("older_routine") };
      next[name] = [...next[name].filter((other) => other !== key), ...(state === "older" ? [key] : [])];
      onDecide({ older: next.older.join("\n"), older_routine: next.older_routine.join("\n") });
    }
    return (
      isWhole &&
      html`<div><${Choice} label=${label} options=${STATES} value=${stateOf(name, key)} onChange=${decide} /></div>`
    );
  }

  const conflict = (one, index) => html`
    <details class="difference" key=${one.path} open=${index === 0}>
      <summary>
        Conflict at <${Path} path=${one.path} /> with <${Who} author=${one.author} otherwise="another client" />
        ${" "}<span class="note">− newer, + older; gets the ${one.chosen}</span>
      </summary>
      <${States} conflict=${one} />
      ${choice("State of this znode", "older", one.path)}
    </details>
  `;
  function group(own) {
    const example = conflicts.find((one) => one.routine && one.author === own.author);
    return html`
      <div class="difference" key=${`routine ${groupKey(own)}`}>
        <p>
          ${plural(own.count, "conflict")} with routine writes by <${Who} author=${own.author}
            otherwise="other clients" /> ${own.count > 1 ? "in" : "at"} <${Path} path=${own.path} />
        </p>
        ${choice("State of these znodes", "older_routine", groupKey(own))}
        ${
          example &&
          html`
            <details class="difference">
              <summary>
                The states of <${Path} path=${example.path} /> <span class="note">− newer, + older</span>
              </summary>
              <${States} conflict=${example} />
            </details>
          `
        }
      </div>
    `;
  }
  return html`
    <${Notice} tone="warning" title=${`Clients have since written or deleted ${plural(conflict_count, "znode")}`}>
      ${
        (!isWhole || rare.length + routine_conflicts.length > 1) &&
        html`<${Choice} label="State of all these znodes" options=${STATES.map(([state, title]) => [state, `${title} for all`])}
          value=${chosen.size === 1 && [...chosen][0]} onChange=${(state) => onDecide({ conflicts: state })} />`
      }
    <//>
    ${rare.map(conflict)}
    ${routine_conflicts.map(group)}
    ${
      !isWhole &&
      html`<p class="note">To see all ${count(conflict_count)} conflicts, or to decide each, use zkd undo.</p>`
    }
  `;
}

/** What the undo leaves undone because of the user's permissions or `history.omit`, and who can do the rest. */
export function Unfinished({ plan: { missing, missing_reasons, finished, command, steps }, isDone }) {
  if (!missing && finished !== false) return null;
  const verb = isDone ? `${missing > 1 ? "are" : "is"} still missing` : "will still be missing";
  const skipped = isDone ? steps.filter((step) => step.op === "skip") : [];
  const name = ({ path }, index) => html`${index > 0 && ", "}<${Path} path=${path} />`;
  const reason = ([why, number]) =>
    html`<li>${plural(number, "znode")}: ${MISSING[why]} ${number > 1 ? "them" : "it"} or an ancestor.</li>`;
  return html`
    <${Notice} tone="warning" title=${missing ? `${plural(missing, "znode")} ${verb}` : "Some changes are not undone"}>
      ${missing > 0 && html`<ul>${Object.entries(missing_reasons).map(reason)}</ul>`}
      ${skipped.length > 0 && html`<p>Skipped: ${skipped.slice(0, NAMED).map(name)}${skipped.length > NAMED && " and more"}.</p>`}
      ${
        !finished &&
        html`
          <p>
            You lack permissions for the rest. A user who has them can repeat this undo, or an operator can run this on
            a server: <code><${Text} value=${command} /></code>
          </p>
        `
      }
    <//>
  `;
}

/** What differs from the state before the action, although the plan was or will be carried out. */
export function Remains({ plan, title }) {
  const { more_open, lost_ephemerals, overwritten, history_gap, still_different } = plan;
  if (!still_different && !history_gap && !overwritten?.length) return null;
  const kept = plan.kept.filter((one) => !one.routine);
  const groups = plan.routine_conflicts.filter((group) => group.kept);
  const listed = groups.reduce((sum, group) => sum + group.kept, kept.length);
  const unlisted = still_different - listed - more_open.length - lost_ephemerals.length;
  const stays = ({ path, reason, author }) => html`
    <li>
      <${Path} path=${path} /> is kept: ${
        reason === "newer"
          ? html`<${Who} author=${author} otherwise="another client" /> has written or deleted it since`
          : (REASONS[reason] ?? reason)
      }.
    </li>
  `;
  const routine = ({ author, path, kept: number }) => html`
    <li>
      The routine writes by <${Who} author=${author} otherwise="other clients" /> to ${plural(number, "znode")}
      ${" "}in <${Path} path=${path} /> are kept.
    </li>
  `;
  const replaced = (path) =>
    html`<li>A client has written <${Path} path=${path} /> during the undo. That write was overwritten.</li>`;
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
        ${overwritten.map(replaced)}
        ${kept.map(stays)}
        ${groups.map(routine)}
        ${unlisted > 0 && html`<li>and ${count(unlisted)} more</li>`}
      </ul>
    <//>
  `;
}
