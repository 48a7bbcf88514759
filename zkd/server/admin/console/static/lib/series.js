// The samples for charts. Recent ones stay between pages, and only new ones are asked for.

import { get } from "./api.js";
import { useLoad } from "./load.js";

export const RECENT_MINUTES = 10;
let recent = [];

/** Puts an empty sample into each gap, which breaks the lines there. */
const withGaps = (samples) =>
  samples.flatMap((sample) => (sample.after_gap ? [{ time_ms: sample.time_ms - 1 }, sample] : [sample]));

async function loadRecent() {
  const { time_ms: now, samples } = await get("series", { since_ms: recent.at(-1)?.time_ms });
  const until = samples[0]?.time_ms ?? now + 1;
  const kept = recent.filter(({ time_ms }) => time_ms >= now - RECENT_MINUTES * 60000 && time_ms < until);
  recent = [...kept, ...samples];
  return { time_ms: now, samples: recent };
}

/** Loads { now, samples }. Beyond RECENT_MINUTES, a sample has the peaks of one minute. */
export function useSamples(minutes, every) {
  async function load() {
    const answer = await (minutes > RECENT_MINUTES ? get("series", { minutes }) : loadRecent());
    const shown = answer.samples.filter(({ time_ms }) => time_ms >= answer.time_ms - minutes * 60000);
    return { now: answer.time_ms, samples: withGaps(shown) };
  }
  return useLoad(`series ${minutes}`, load, { every });
}
