// The costliest and busiest paths and clients, the most watched paths and the largest subtrees.

import { bytes, count, rate } from "../lib/format.js";
import { html, useState } from "../lib/libraries.js";
import { useApi } from "../lib/load.js";
import { link } from "../lib/router.js";
import { Bar, Card, Page } from "../parts/layout.js";
import { Client, PathLink, SessionLink } from "../parts/links.js";
import { Scope, scopeOf } from "../parts/scope.js";
import { Silent } from "../parts/silent.js";
import { Loaded } from "../parts/states.js";
import { Text } from "../parts/text.js";

const FEW = 5;
const BELOW = "Includes paths below this one that are sequential, deeper than pathStats.maxDepth, or rarely sampled.";
const path = (entry) =>
  html`
    <${PathLink} path=${entry.path} />${entry.subtree && html` <span class="muted" title=${BELOW}>and below</span>`}
  `;
const servers = (ids) =>
  ids?.length > 0 &&
  html` <span class="servers note">
    ${ids.length > 1 ? "servers" : "server"} ${ids.toSorted((one, other) => one - other).join(", ")}
  </span>`;
const client = (entry) => html`<${SessionLink} id=${entry.session} /> <${Client} ...${entry} />`;
const DEFAULTS = { name: path, by: "per_s", about: "per second", value: (entry) => rate(entry.per_s) };
function size(entry) {
  const bound = entry.complete ? "" : "≥ ";
  return html`<span class="muted">${bound}${bytes(entry.bytes)} · </span>${bound}${count(entry.znodes)}`;
}
const LISTS = [
  {
    field: "costly_clients",
    title: "Clients by cost",
    name: client,
    note: (entry) =>
      `${rate(entry.operations_per_s)} operations · ${bytes(Math.round(entry.bytes_per_s))} · ` +
      `${rate(entry.watch_events_per_s)} watch events`,
    none: "No recent requests.",
  },
  {
    field: "users",
    title: "Users and addresses",
    about: "requests per second, of all their sessions",
    name: ({ user }) => html`<a href=${link("sessions", { view: "callers", q: user })}><${Text} value=${user} /></a>`,
    none: "No recent requests.",
  },
  {
    field: "costly_paths",
    title: "Paths by cost",
    name: (entry) => (entry.path ? path(entry) : html`<span class="muted">Missing or hidden znodes</span>`),
    none: "No recent load on paths that you may see.",
  },
  {
    field: "read_paths",
    title: "Most read",
    none: "No recent reads of paths that you may see.",
  },
  {
    field: "written_paths",
    title: "Most written",
    none: "No recent writes to paths that you may see.",
  },
  {
    field: "watched_paths",
    title: "Most watched",
    none: "No watches on paths that you may see.",
    by: "watches",
    about: "watches",
    value: (entry) => count(entry.watches),
  },
  {
    field: "subtrees",
    title: "Largest subtrees",
    none: "You may read no child of /.",
    by: "znodes",
    about: "znodes",
    value: size,
  },
].map((list) => ({ ...DEFAULTS, ...list }));

/** The entries of a list, without those that would read 0. */
function ranked({ field, by }, data) {
  const entries = [...(data[field] ?? [])];
  if (field === "costly_paths") entries.push({ path: "", per_s: data.unlisted_paths_per_s ?? 0 });
  return entries.filter((entry) => rate(entry[by]) !== "0").sort((one, other) => other[by] - one[by]);
}

function Ranking({ list: { field, title, about, name, note, value, by, none }, entries, standalone }) {
  const [all, setAll] = useState(false);
  const most = Math.max(...entries.map((entry) => entry[by]));
  const line = (entry) => html`
    <li key=${entry.path ?? entry.session ?? entry.user}>
      <span>
        ${name(entry)}${!standalone && servers(entry.servers)}${note && html`<div class="note">${note(entry)}</div>`}
      </span>
      <b>${value(entry)}</b>
      <${Bar} share=${entry[by] / most} />
    </li>
  `;
  const more =
    entries.length > FEW &&
    html`
      <button type="button" class="button quiet" aria-expanded=${all} onClick=${() => setAll(!all)}>
        ${all ? "Fewer" : `All ${entries.length}`}
      </button>
    `;
  return html`
    <${Card} kind=${field} title=${title} about=${about} actions=${more}>
      ${
        entries.length
          ? html`<ol class="ranking">${entries.slice(0, all ? undefined : FEW).map(line)}</ol>`
          : html`<p class="muted padded">${none}</p>`
      }
    <//>
  `;
}

export function Top({ parameters: { members } }) {
  const result = useApi("top", { members: scopeOf(members) }, { every: 3000, keep: true });
  const lists = (data) =>
    LISTS.map(
      (list) =>
        html`<${Ranking} key=${list.field} list=${list} entries=${ranked(list, data)} standalone=${data.standalone} />`,
    );
  return html`
    <${Page} title="Top lists" about="An operation, a KiB and a watch event each cost 1. The rates of paths are estimates."
      actions=${html`<${Scope} data=${result.data} members=${members} />`}>
      <${Silent} members=${result.data?.silent_members} />
      <${Loaded} result=${result}>${(data) => html`<div class="halves">${lists(data)}</div>`}<//>
    <//>
  `;
}
