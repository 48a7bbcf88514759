// The samples of the last minutes. They stay between pages, and only new ones are asked for.

import { get } from "./api.js";
import { useLoad } from "./load.js";

const KEEP_MS = 10 * 60 * 1000;
const GAP_MS = 15000;
let samples = [];

async function load() {
  const answer = await get("series", { since_ms: samples.at(-1)?.time_ms });
  const all = samples.filter(
    ({ time_ms }) => time_ms > answer.time_ms - KEEP_MS && time_ms <= answer.time_ms,
  );
  for (const sample of answer.samples) {
    const last = all.at(-1)?.time_ms;
    // An empty sample breaks the lines where the server was away.
    if (sample.time_ms - last > GAP_MS) all.push({ time_ms: last + 1 });
    if (!(sample.time_ms <= last)) all.push(sample);
  }
  samples = all;
  return samples;
}

export const useSamples = (every) => useLoad("series", load, { every });

export function lastMinutes(all, minutes) {
  return all.filter(({ time_ms }) => time_ms >= all.at(-1).time_ms - minutes * 60000);
}
