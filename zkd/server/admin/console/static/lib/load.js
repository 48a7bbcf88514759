// Hooks that load from the server and keep the result fresh. A hidden tab sends nothing.

import { get } from "./api.js";
import { useEffect, useState } from "./libraries.js";

const RETRY_MS = 2000;
const MAX_ROUNDS = 20;

/**
 * Calls `load` when `key` changes and `every` milliseconds after each result. Returns
 * { data, error, reload }. The data stay through a temporary error and, with `keep`, until those of
 * the next key have come.
 */
export function useLoad(key, load, { every = null, keep = false } = {}) {
  const [result, setResult] = useState({});
  const [round, setRound] = useState(0);

  useEffect(() => {
    let ended = false;
    let timer;

    async function run() {
      if (ended) return;
      if (document.hidden) return document.addEventListener("visibilitychange", run, { once: true });
      let pause = every;
      try {
        const data = await load();
        if (!ended) setResult({ key, data });
      } catch (error) {
        const stays = (last) => error.temporary && last.key === key;
        if (!ended) setResult((last) => ({ key, error, data: stays(last) ? last.data : undefined }));
        if (error.temporary) pause = RETRY_MS;
      }
      if (pause && !ended) timer = setTimeout(run, pause);
    }

    run();
    return () => {
      ended = true;
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", run);
    };
  }, [key, round, every]);

  const { data, error } = result.key === key ? result : { data: keep ? result.data : undefined };
  return { data, error, reload: () => setRound((last) => last + 1) };
}

/** Loads one route of the API, with the options of `useLoad`. */
export function useApi(route, parameters, options) {
  return useLoad(JSON.stringify([route, parameters]), () => get(route, parameters), options);
}

/**
 * Loads one page of a list. Adds `first`, the number of items before the page, and the functions
 * `previous` and `next`, which are null at the ends. `startAt` moves the list's beginning to a cursor,
 * which is then `start`, and makes `first` null.
 */
export function usePages(route, parameters, options) {
  const key = JSON.stringify([route, parameters]);
  const [place, setPlace] = useState({});
  const { cursors, start } = place.key === key ? place : { cursors: [] };
  const query = { ...parameters, cursor: cursors.at(-1) ?? start };
  const first = start ? null : cursors.length * parameters.limit;
  const load = async () => ({ ...(await get(route, query)), first });
  const page = useLoad(JSON.stringify([route, query]), load, { ...options, keep: true });
  const following = page.data?.next;
  const turn = (passed) => setPlace({ key, start, cursors: passed });
  return {
    ...page,
    first: page.data ? page.data.first : 0,
    start,
    startAt: (cursor) => setPlace({ key, start: cursor, cursors: [] }),
    previous: cursors.length ? () => turn(cursors.slice(0, -1)) : null,
    next: following ? () => following !== query.cursor && turn([...cursors, following]) : null,
  };
}

/**
 * Collects `field` from a route whose pages may be empty although more follow. The data are the
 * items so far, `page` is the last answer, and `time` is that of the first. `more` is null at the end. A new
 * `revision` starts again.
 */
export function useScan(route, parameters, field, revision = null) {
  const key = JSON.stringify([route, parameters, revision]);
  const [place, setPlace] = useState({});
  const start = place.key === key ? place : { key, items: [], cursor: null };

  async function load() {
    let { items, cursor } = start;
    let page;
    for (let round = 0; round < MAX_ROUNDS; round++) {
      page = await get(route, { ...parameters, cursor });
      [items, cursor] = [[...items, ...page[field]], page.next];
      if (!cursor || page[field].length || document.hidden) break;
    }
    return { key, items, cursor, page, from: start.cursor, time: start.time ?? Date.now() };
  }

  const { data, error, reload } = useLoad(JSON.stringify([key, start.cursor]), load, { keep: true });
  const own = data?.key === key ? data : undefined;
  return {
    data: own?.items,
    page: own?.page,
    time: own?.time,
    error,
    reload,
    busy: own?.from !== start.cursor,
    more: own?.cursor ? () => setPlace(own) : null,
  };
}
