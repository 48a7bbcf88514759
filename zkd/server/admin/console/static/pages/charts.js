// Charts of this member, from the last minutes to the last day.

import { bytes, compact, milliseconds } from "../lib/format.js";
import { html, useState } from "../lib/libraries.js";
import { amend } from "../lib/router.js";
import { RECENT_MINUTES, useSamples } from "../lib/series.js";
import { Chart } from "../parts/chart.js";
import { Choice } from "../parts/controls.js";
import { Card, Page } from "../parts/layout.js";
import { Empty, Loaded } from "../parts/states.js";

const RANGES = [
  ["10", "10 min"],
  ["60", "1 h"],
  ["360", "6 h"],
  ["1440", "24 h"],
];
const COUNTS = { format: compact, whole: true };
const percentiles = (name, ...ranks) => Object.fromEntries(ranks.map((rank) => [`p${rank}`, `${name}_p${rank}_ms`]));
const CHARTS = [
  {
    title: "Requests",
    about: "per second",
    format: compact,
    fields: { Reads: "reads_per_s", Writes: "writes_per_s" },
  },
  { title: "Read latency", format: milliseconds, fields: percentiles("read", 50, 95, 99) },
  { title: "Write latency", format: milliseconds, fields: percentiles("write", 50, 95, 99) },
  { title: "Fsync", about: "of the log", format: milliseconds, fields: percentiles("fsync", 50, 99) },
  { title: "Watches", ...COUNTS, fields: { Set: "watches", "Events/s": "watch_events_per_s" } },
  { title: "Sessions", ...COUNTS, fields: { Sessions: "sessions", Connections: "connections" } },
  { title: "Backlog", about: "waiting requests", ...COUNTS, fields: { Outstanding: "outstanding" } },
  { title: "Znodes", ...COUNTS, fields: { Znodes: "znodes" } },
  { title: "Memory", about: "of all processes", format: bytes, fields: { Memory: "memory_bytes" } },
];

function Grid({ now, samples, minutes }) {
  if (samples.length < 2) return html`<${Card}><${Empty} icon="charts" title="Waiting for the first samples" /><//>`;
  const times = samples.map((sample) => sample.time_ms / 1000);
  const span = [now / 1000 - minutes * 60, now / 1000];
  const line = ([title, field]) => ({ title, values: samples.map((sample) => sample[field] ?? null) });
  const chart = ({ title, about, format, whole, fields }) => html`
    <${Card} key=${title} title=${title} about=${about}>
      <${Chart} label=${title} span=${span} times=${times} series=${Object.entries(fields).map(line)}
        format=${format} whole=${whole} />
    <//>
  `;
  return html`<div class="charts">${CHARTS.map(chart)}</div>`;
}

export function Charts({ parameters }) {
  const [frozen, setFrozen] = useState(null);
  const [range] = RANGES.find(([value]) => value === parameters.minutes) ?? RANGES[0];
  const minutes = +range;
  const live = minutes <= RECENT_MINUTES;
  const paused = frozen?.minutes === minutes;
  const result = useSamples(minutes, paused ? null : live ? 1000 : 30000);
  const pause = () => setFrozen(paused ? null : { minutes, data: result.data });
  const choose = (value) => {
    setFrozen(null);
    amend({ minutes: value });
  };
  const about = live ? "This server, second by second." : "This server: the highest value of each minute.";
  const actions = html`
    <${Choice} label="Time range" options=${RANGES} value=${range} onChange=${choose} />
    <button type="button" class="button" onClick=${pause}>${paused ? "Resume" : "Pause"}</button>
  `;
  return html`
    <${Page} title="Charts" about=${paused ? "Paused." : about} actions=${actions}>
      <${Loaded} result=${result}>
        ${(data) => html`<${Grid} ...${(paused && frozen.data) || data} minutes=${minutes} />`}
      <//>
    <//>
  `;
}
