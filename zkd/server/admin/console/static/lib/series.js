// The samples for charts. Recent ones stay between pages, and only new ones are asked for.

import { get } from "./api.js";
import { useLoad } from "./load.js";

export const RECENT_MINUTES = 10;
let recent = [];

/** Puts an empty sample into each gap, which breaks the lines there. */
const withGaps = (samples) =>
  samples.flatMap((sample) => (sample.after_gap ? [{ time_ms: sample.time_ms - 1 }, sample] : [sample]));

async function loadRecent() {
  const { time_ms: now, samples, standalone } = await get("series", { since_ms: recent.at(-1)?.time_ms });
  const until = samples[0]?.time_ms ?? now + 1;
  const kept = recent.filter(({ time_ms }) => time_ms >= now - RECENT_MINUTES * 60000 && time_ms < until);
  recent = [...kept, ...samples];
  return { time_ms: now, samples: recent, standalone };
}

/** Loads { now, samples, standalone }. Beyond RECENT_MINUTES, a sample has the peaks of one minute. */
export async function loadSamples(minutes) {
  const answer = await (minutes > RECENT_MINUTES ? get("series", { minutes }) : loadRecent());
  const shown = answer.samples.filter(({ time_ms }) => time_ms >= answer.time_ms - minutes * 60000);
  return { now: answer.time_ms, samples: withGaps(shown), standalone: answer.standalone };
}

export const useSamples = (minutes, every) => useLoad(`series ${minutes}`, () => loadSamples(minutes), { every });

/**
 * Returns `steps` samples with a member's peaks in each `stepMs` up to its present, the oldest first. A sample
 * covers the time since the previous sample. Only its age counts, so the members' clocks may differ.
 */
export function resampled({ time_ms: now, samples }, steps, stepMs) {
  const peaks = Array.from({ length: steps }, () => ({}));
  let previous = Infinity;
  for (const { time_ms, after_gap, ...values } of samples) {
    const last = steps - 1 - Math.floor(Math.max(0, now - time_ms) / stepMs);
    const first = after_gap ? last : Math.min(last, previous + 1);
    for (let index = Math.max(0, first); index <= last; index++) {
      for (const [field, value] of Object.entries(values)) {
        if (value !== null) peaks[index][field] = Math.max(value, peaks[index][field] ?? value);
      }
    }
    previous = last;
  }
  return peaks;
}
