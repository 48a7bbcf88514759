// The page and its parameters are in the address, after "#": #/tree?path=/app&tab=history.

import { useObserved } from "./events.js";

/** Returns the address of a page. Parameters without a value are left out. */
export function link(page, parameters = {}) {
  const given = Object.entries(parameters).filter(([, value]) => value != null && value !== "");
  const query = String(new URLSearchParams(given)).replaceAll("%2F", "/");
  return `#/${page}${query && "?"}${query}`;
}

function current() {
  const [, page, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/s);
  return { page, parameters: Object.fromEntries(new URLSearchParams(query)) };
}

export function go(page, parameters) {
  location.hash = link(page, parameters);
}

/** Changes parameters of the current page, without a new entry in the browser's history. */
export function amend(changes) {
  const { page, parameters } = current();
  location.replace(link(page, { ...parameters, ...changes }));
}

/** Returns the current { page, parameters }, and renders again when they change. The first page's name is empty. */
export const useRoute = () => useObserved(window, "hashchange", current);
