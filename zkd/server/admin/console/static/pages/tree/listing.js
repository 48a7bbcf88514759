// Lists of znodes. A list is one stop for the Tab key, and the arrow keys move within it.

import { get } from "../../lib/api.js";
import { ago, bytes, compact, MISSING, moment, plural } from "../../lib/format.js";
import { html, useEffect, useLayoutEffect, useRef, useState } from "../../lib/libraries.js";
import { usePages, useScan } from "../../lib/load.js";
import { childOf, nameOf, parentOf } from "../../lib/paths.js";
import { amend, go, link, useRoute } from "../../lib/router.js";
import { Choice, Search } from "../../parts/controls.js";
import { Icon, IconButton } from "../../parts/icon.js";
import { Empty, Loaded, More, Pager } from "../../parts/states.js";
import { directionOf, orderOf, SortButton } from "../../parts/table.js";
import { Message, Text, visible } from "../../parts/text.js";

const PAGE = 100;
const SEARCHES = [
  ["names", "Names"],
  ["values", "Values"],
];

/** The order that the user has chosen for the children of each path. */
const sorts = new Map();

function iconOf({ readable, children, kind }) {
  if (!readable) return "locks";
  return children ? "folder" : kind === "ephemeral" ? "ephemeral" : "znode";
}

/** The cells after a name. A narrow list has room only for the main one: the sorted one, or else the size. */
function Cells({ znode: { readable, children, data_length, mtime, ephemeral_owner }, field }) {
  if (!readable) return html`<span class="note main">no access</span>`;
  const main = field === "time" || field === "size" ? field : children ? "children" : "size";
  const cell = (name, content) => html`<span class="note ${name} ${name === main ? "main" : ""}">${content}</span>`;
  const time = html`<span class="age">${ago(mtime)}</span><span class="exact">${moment(mtime)}</span>`;
  return html`
    ${ephemeral_owner && cell("owner mono", html`<span class="unseen">owned by </span>${ephemeral_owner}`)}
    ${
      children > 0 &&
      cell(
        "children",
        html`
          ${compact(children)}<span class="unit"> ${children === 1 ? "child" : "children"}</span>
          <${Icon} name="right" />
        `,
      )
    }
    ${cell("time", mtime ? time : MISSING)} ${cell("size", bytes(data_length))}
  `;
}

function Excerpt({ text, start, end }) {
  const characters = [...text];
  const part = (from, to) =>
    html`<${Text} value=${characters
      .slice(from, to)
      .join("")
      .replace(/[ \t\r\n]+/g, " ")} />`;
  return html`<span class="excerpt mono">${part(0, start)}<mark>${part(start, end)}</mark>${part(end)}</span>`;
}

function Sorting({ sort, onSort }) {
  const order = orderOf(sort);
  const button = (field, title, first) => html`
    <${SortButton} label=${title} field=${field} first=${first} sort=${sort} onSort=${onSort}
      aria-pressed=${order.field === field}
      aria-label="Sort by ${field}${order.field === field ? `, ${directionOf(order)}` : ""}" />
  `;
  return html`
    <div class="sorting" role="group" aria-label="Order">
      ${button("name", "Name")}${button("number", "Number")}
      <span class="time">${button("time", "Time", "-time")}</span>
      <span class="size">${button("size", "Size", "-size")}</span>
    </div>
  `;
}

function Entries({ entries, chosen, parameters, field, onLeft, focusInList }) {
  const list = useRef();
  const stop = Math.max(
    0,
    entries.findIndex(({ path }) => path === chosen),
  );
  useLayoutEffect(() => {
    list.current.scrollTop = 0;
  }, [entries[0].path]);
  // Only the list scrolls, which `scrollIntoView` cannot promise.
  useLayoutEffect(() => {
    const frame = list.current.getBoundingClientRect();
    const row = list.current.querySelector("[aria-current]")?.getBoundingClientRect();
    const isOutside = row && (row.bottom <= frame.top || row.top >= frame.bottom - row.height / 2);
    if (isOutside) list.current.scrollTop += row.top - frame.top - frame.height / 2;
  }, [entries[0].path, entries[stop].path]);
  // Opening a znode replaces the list, and the focus continues in the new one.
  useLayoutEffect(() => {
    if (!focusInList) return undefined;
    const own = list.current;
    if (focusInList.current && document.activeElement === document.body)
      own.querySelector("[tabindex='0']").focus({ preventScroll: true });
    focusInList.current = false;
    return () => {
      focusInList.current = own.contains(document.activeElement);
    };
  }, []);

  function move(event) {
    const links = [...list.current.querySelectorAll("a")];
    const at = links.indexOf(event.target);
    const actions = {
      ArrowDown: () => links[at + 1]?.focus(),
      ArrowUp: () => links[at - 1]?.focus(),
      Home: () => links[0].focus(),
      End: () => links.at(-1).focus(),
      ArrowRight: () => links[at]?.click(),
      ArrowLeft: onLeft,
    };
    if (!actions[event.key] || event.altKey || event.metaKey) return;
    event.preventDefault();
    actions[event.key]();
  }

  const entry = (znode, index) => html`
    <li key=${znode.path}>
      <a href=${link("tree", { path: znode.path, ...parameters })} title=${visible(znode.name ?? znode.path)}
        tabindex=${index === stop ? 0 : -1} aria-current=${znode.path === chosen ? "true" : null}>
        <${Icon} name=${iconOf(znode)} />
        <span class="name mono"><${Text} value=${znode.name ?? znode.path} /></span>
        <${Cells} znode=${znode} field=${field} />
        ${znode.excerpt && html`<${Excerpt} ...${znode.excerpt} />`}
      </a>
    </li>
  `;
  return html`<ul class="entries" ref=${list} onKeyDown=${move}>${entries.map(entry)}</ul>`;
}

/** Loads a page of children. In the order of names, the list goes to the page that has the `chosen` path. */
function useChildren(folder, prefix, sort, chosen) {
  const pages = usePages("children", { path: folder, prefix, sort, limit: PAGE }, { every: 5000 });
  const names = pages.data?.children.map(({ name }) => name);

  /** Lets the list begin `distance` children before a name. After an error, the list stays where it is. */
  const startBefore = (name, distance) =>
    get("children", { path: folder, sort: "-name", cursor: name, limit: distance + 1 }).then(
      ({ children }) => pages.startAt(children[distance]?.name),
      () => null,
    );

  const previous = pages.previous ?? (pages.start && (() => startBefore(names[0] ?? pages.start, PAGE)));
  useEffect(() => {
    if (sort !== "name" || prefix || !names || chosen === folder || parentOf(chosen) !== folder) return;
    const name = nameOf(chosen);
    if ((previous && name < names[0]) || (pages.next && name > names.at(-1))) startBefore(name, PAGE / 2);
  }, [chosen, Boolean(names)]);
  return { ...pages, previous };
}

/**
 * One page of the children of `folder`. `above` is the path one level up, if there is one. `changes` counts the user's
 * changes, which are shown at once.
 */
export function Children({ folder, above: up, chosen, tab, changes, focusInList }) {
  const [prefix, setPrefix] = useState("");
  const [sort, setSort] = useState(sorts.get(folder) ?? "name");
  sorts.set(folder, sort);
  const pages = useChildren(folder, prefix, sort, chosen);
  const seen = useRef(changes);
  useEffect(() => {
    if (seen.current !== changes) pages.reload();
    seen.current = changes;
  }, [changes]);

  const above = { path: up ?? folder, tab };
  const list = ({ children, total }) => html`
    ${
      children.length
        ? html`<${Entries} entries=${children.map((child) => ({ ...child, path: childOf(folder, child.name) }))}
          chosen=${chosen} parameters=${{ tab }} field=${orderOf(sort).field} onLeft=${() => go("tree", above)}
          focusInList=${focusInList} />`
        : html`<${Empty} icon="search" title=${prefix ? "No names with this prefix" : "No children"} />`
    }
    <${Pager} pages=${pages} shown=${children.length} total=${prefix || !children.length ? null : total} />
  `;
  return html`
    <div class="listing-head">
      <div class="folder">
        ${
          up &&
          html`
            <a class="button quiet" href=${link("tree", above)} aria-label="Up one level" title="Up one level">
              <${Icon} name="up" />
            </a>
          `
        }
        <h2 class="mono"><${Text} value=${nameOf(folder)} /></h2>
        ${pages.data && html`<span class="note">${plural(pages.data.total, "child", "children")}</span>`}
      </div>
      <${Search} label="Names that start with" value=${prefix} onSearch=${setPrefix} />
    </div>
    <${Sorting} sort=${sort} onSort=${setSort} />
    ${
      pages.error?.code === "too_large"
        ? html`
          <${Empty} icon="folder" title="Too many children for this order">
            <${Message} value=${pages.error.message} />
          <//>
        `
        : html`<${Loaded} result=${pages}>${list}<//>`
    }
  `;
}

/** The user's subtrees that no listing from / reaches. */
export function Homes({ me, homes, complete, chosen, tab }) {
  return html`
    <div class="listing-head"><div class="folder"><h2>Your subtrees</h2></div></div>
    ${
      homes.length
        ? html`<${Entries} entries=${homes} chosen=${chosen} parameters=${{ tab }} />`
        : html`
          <${Empty} icon="locks" title="No subtree found">
            You may not list /, and no ACL or tenant was found that names you.${" "}
            ${me.verified === false && "Your password may be wrong: the digest scheme accepts any. Sign in again. "}
            Enter the path of a znode in the search field.
          <//>
        `
    }
    ${!complete && html`<div class="card-foot">There may be more. Enter a path in the search field.</div>`}
  `;
}

/**
 * The znodes whose names or values contain `q`: below `under`, or else all that the user can reach. A new `revision`
 * searches again.
 */
export function Matches({ q, under, chosen, tab, revision, onRepeat }) {
  const where = useRoute().parameters.in === "values" ? "values" : null;
  const scan = useScan(where ? "search/values" : "search", { q, path: under, limit: PAGE }, "matches", revision);
  const list = (matches) => html`
    ${
      matches.length
        ? html`<${Entries} entries=${matches} chosen=${chosen} parameters=${{ q, in: where, under, tab }} />`
        : html`
          <${Empty} icon="search" title=${scan.more ? "No match so far" : "No znode matches"}>
            ${
              where
                ? "The search covers the values that you may read, in the znodes that you may list."
                : "The search covers the names that you may list. Choose Values to search the data."
            }
          <//>
        `
    }
    <${More} scan=${scan} title="Continue searching" />
    <div class="card-foot">
      <span>As of <time>${moment(scan.time)}</time></span>
      <${IconButton} label="Search again" icon="search" onClick=${onRepeat} />
    </div>
    ${
      scan.page?.has_all_homes === false &&
      html`
        <div class="card-foot">
          You may have more subtrees than were searched. Open one by its path, and search there.
        </div>
      `
    }
  `;
  return html`
    <div class="listing-head">
      <div class="folder">
        <h2>
          Matches for <span class="mono"><${Text} value=${q} /></span>
          ${under && html` in <span class="mono"><${Text} value=${under} /></span>`}
        </h2>
        <a class="button quiet" href=${link("tree", { path: chosen, tab })}>Close</a>
      </div>
      <${Choice} label="Search in" options=${SEARCHES} value=${where ?? "names"}
        onChange=${(value) => amend({ in: value === "values" ? value : null })} />
    </div>
    <${Loaded} result=${scan}>${list}<//>
  `;
}
