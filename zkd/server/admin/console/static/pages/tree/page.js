// The tree: the children of a znode or the results of a search, beside the chosen znode.

import { get } from "../../lib/api.js";
import { html, useRef, useState } from "../../lib/libraries.js";
import { useLoad } from "../../lib/load.js";
import { isBelow, parentOf } from "../../lib/paths.js";
import { go, link } from "../../lib/router.js";
import { Copy, Search } from "../../parts/controls.js";
import { Page } from "../../parts/layout.js";
import { Empty, Loaded, Loading } from "../../parts/states.js";
import { Text } from "../../parts/text.js";
import { Children, Homes, Matches } from "./listing.js";
import { Znode } from "./znode.js";

const NO_HOMES = { homes: [], complete: true };

const childCount = (path) =>
  get("children", { path, limit: 1 }).then(
    ({ total }) => total,
    (error) => (error.temporary ? Promise.reject(error) : error.code === "no_auth" ? null : 0),
  );

/**
 * Returns the znode to list: this one if it has children, otherwise its parent. If that parent is
 * closed, it is the znode itself, or null if that is closed too. `isOpen` says whether a path is
 * known to be within the user's reach.
 */
async function folderOf(path, isOpen) {
  if (path === "/" && !isOpen(path)) return null;
  const own = await childCount(path);
  if (own) return path;
  const parent = parentOf(path);
  if (isOpen(parent) || (await childCount(parent)) !== null) return parent;
  return own === null ? null : path;
}

/** `leads` says whether a path above this one gets a link. */
function Crumbs({ path, leads }) {
  const names = path.split("/").slice(1).filter(Boolean);
  const crumb = (name, index) => {
    const place = `/${names.slice(0, index + 1).join("/")}`;
    const isLast = index === names.length - 1;
    return html`
      ${index > 0 && html`<span class="muted">/</span>`}
      ${
        isLast || leads(place)
          ? html`
            <a href=${link("tree", { path: place })} aria-current=${isLast ? "location" : null}>
              <${Text} value=${name} />
            </a>
          `
          : html`<span class="closed muted"><${Text} value=${name} /></span>`
      }
    `;
  };
  return html`
    <nav class="crumbs mono" aria-label="Path">
      <a href=${link("tree", { path: "/" })} aria-label="The root" aria-current=${names.length ? null : "location"}>
        /
      </a>
      ${names.map(crumb)}
      <${Copy} label="Copy the path" text=${path} />
    </nav>
  `;
}

/** Leads from a search for a path that does not exist to its changes. */
function Deleted({ path }) {
  return html`
    <div class="card-foot">
      <a href=${link("tree", { path, tab: "changes" })}>Was it deleted? Show its changes</a>
    </div>
  `;
}

function Browser({ me, homes: { homes, complete }, parameters: { q, tab, in: where, under, ...given }, onChange }) {
  const path = given.path ?? (!me.may_read_root && homes.length === 1 ? homes[0].path : "/");
  const [changes, setChanges] = useState(0);
  const [repeats, setRepeats] = useState(0);
  const repeat = () => setRepeats((last) => last + 1);
  const homeOf = (place) => homes.findLast((home) => isBelow(place, home.path))?.path;
  const home = homeOf(path);
  const isOpen = (place) => (home ? isBelow(place, home) : me.may_read_root);
  const folder = useLoad(`${changes} ${home} ${path}`, () => folderOf(path, isOpen), { keep: true });
  const focusInList = useRef(false);
  const isClosedRoot = path === "/" && !me.may_read_root;

  async function search(entered) {
    const text = where === "values" && !entered.startsWith("/") ? entered : entered.replace(/(?<=.)\/+$/, "");
    const exact =
      text.length > 1 && text.startsWith("/") && (await get("znode", { path: text, limit: 1 }).catch(() => null));
    if (!exact && text === q) repeat();
    // No search from the root or from a home reaches a path that the user had to type.
    const typed = !isOpen(path) && (under ?? folder.data);
    go("tree", exact ? { path: text } : { path, q: text, in: text && where, under: (text && typed) || null });
  }

  function changed() {
    setChanges((last) => last + 1);
    onChange();
  }

  const own = html`<${Homes} me=${me} homes=${homes} complete=${complete} chosen=${path} tab=${tab} />`;
  const above = (place) => (place === "/" ? null : isOpen(parentOf(place)) ? parentOf(place) : "/");
  const children = (data) =>
    data === null
      ? own
      : html`
        ${data === "/" && homes.length > 0 && html`<div class="homes">${own}</div>`}
        <${Children} key=${data} folder=${data} above=${above(data)} chosen=${path} tab=${tab} changes=${changes}
          focusInList=${focusInList} />
      `;
  const afterDeletion = isOpen(parentOf(path)) ? { path: parentOf(path) } : { path, tab: "changes" };
  return html`
    <${Page} title="Tree"
      actions=${html`<${Search} label="Search names, values or a path" value=${q} live=${false} onSearch=${search} />`}>
      <${Crumbs} path=${path} leads=${isOpen} />
      <div class="browser ${!q && folder.data === parentOf(path) && path !== "/" ? "leaf" : ""}">
        <section class="card listing" aria-label=${q ? "Matches" : "Children"}>
          ${
            q
              ? html`<${Matches} q=${q} under=${under} chosen=${path} tab=${tab} revision=${changes + repeats}
                  onRepeat=${repeat} />`
              : html`<${Loaded} result=${folder}>${children}<//>`
          }
          ${/^(\/[^/]+)+$/.test(q ?? "") && html`<${Deleted} path=${q} />`}
        </section>
        ${
          isClosedRoot && homes.length > 0
            ? html`
              <section class="card znode">
                <${Empty} icon="folder" title="Choose one of your subtrees">
                  You may not list /. These subtrees name you in their ACLs, or belong to your tenant.
                <//>
              </section>
            `
            : html`
              <${Znode} key=${path} path=${path} tab=${tab} me=${me} afterDeletion=${afterDeletion}
                onChange=${changed} />
            `
        }
      </div>
    <//>
  `;
}

/** Only a user who may not list the root waits for the homes. */
export function Tree({ me, parameters }) {
  const result = useLoad("homes", () => (me.signed_in ? get("homes") : NO_HOMES), { every: 30000 });
  const homes = result.data ?? (me.may_read_root || result.error ? { ...NO_HOMES, complete: false } : null);
  if (!homes) return html`<${Page} title="Tree"><${Loading} /><//>`;
  return html`<${Browser} me=${me} homes=${homes} parameters=${parameters} onChange=${result.reload} />`;
}
