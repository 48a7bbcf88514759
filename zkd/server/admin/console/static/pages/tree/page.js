// The tree: the children of a znode or the results of a search, beside the chosen znode.

import { get } from "../../lib/api.js";
import { html, useRef, useState } from "../../lib/libraries.js";
import { useLoad } from "../../lib/load.js";
import { parentOf } from "../../lib/paths.js";
import { go, link } from "../../lib/router.js";
import { Copy, Search } from "../../parts/controls.js";
import { Page } from "../../parts/layout.js";
import { Loaded } from "../../parts/states.js";
import { Text } from "../../parts/text.js";
import { Children, Matches } from "./listing.js";
import { Znode } from "./znode.js";

/** Returns the znode to list: this one if it has children, otherwise its parent. */
async function folderOf(path) {
  try {
    return (await get("children", { path, limit: 1 })).total ? path : parentOf(path);
  } catch (error) {
    if (error.temporary) throw error;
    return parentOf(path);
  }
}

function Crumbs({ path }) {
  const names = path.split("/").slice(1).filter(Boolean);
  const crumb = (name, index) => html`
    ${index > 0 && html`<span class="muted">/</span>`}
    <a href=${link("tree", { path: `/${names.slice(0, index + 1).join("/")}` })}
      aria-current=${index === names.length - 1 ? "location" : null}><${Text} value=${name} /></a>
  `;
  return html`
    <nav class="crumbs mono" aria-label="Path">
      <a href=${link("tree")} aria-label="The root" aria-current=${names.length ? null : "location"}>/</a>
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

export function Tree({ me, parameters: { path = "/", q, tab, in: where } }) {
  const [changes, setChanges] = useState(0);
  const folder = useLoad(`${changes}${path}`, () => folderOf(path), { keep: true });
  const focusInList = useRef(false);

  async function search(text) {
    const exact =
      text.length > 1 &&
      text.startsWith("/") &&
      (await get("znode", { path: text, limit: 1 }).catch(() => null));
    go("tree", exact ? { path: text } : { path, q: text, in: text && where });
  }

  const children = (data) =>
    html`<${Children} key=${data} folder=${data} chosen=${path} tab=${tab} changes=${changes} focusInList=${focusInList} />`;
  return html`
    <${Page} title="Tree" actions=${html`<${Search} label="Search names, values or a path" value=${q} live=${false} onSearch=${search} />`}>
      <${Crumbs} path=${path} />
      <div class="browser ${!q && folder.data === parentOf(path) && path !== "/" ? "leaf" : ""}">
        <section class="card listing" aria-label=${q ? "Matches" : "Children"}>
          ${q ? html`<${Matches} q=${q} chosen=${path} tab=${tab} />` : html`<${Loaded} result=${folder}>${children}<//>`}
          ${/^(\/[^/]+)+$/.test(q ?? "") && html`<${Deleted} path=${q} />`}
        </section>
        <${Znode} key=${path} path=${path} tab=${tab} me=${me} onChange=${() => setChanges((last) => last + 1)} />
      </div>
    <//>
  `;
}
