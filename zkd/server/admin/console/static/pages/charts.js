// Charts of this member or of all members, from the last minutes to the last day.

import { get } from "../lib/api.js";
import { bytes, compact, MISSING, milliseconds } from "../lib/format.js";
import { html, useLayoutEffect, useState } from "../lib/libraries.js";
import { useLoad } from "../lib/load.js";
import { amend } from "../lib/router.js";
import { loadSamples, RECENT_MINUTES, resampled } from "../lib/series.js";
import { Chart } from "../parts/chart.js";
import { Choice } from "../parts/controls.js";
import { Card, Page } from "../parts/layout.js";
import { Scope, scopeOf } from "../parts/scope.js";
import { Silent } from "../parts/silent.js";
import { Empty, Loaded } from "../parts/states.js";

const RANGES = [
  ["10", "10 min"],
  ["60", "1 h"],
  ["360", "6 h"],
  ["1440", "24 h"],
];
const COUNTS = { format: compact, whole: true };
const percentiles = (name, ...ranks) => Object.fromEntries(ranks.map((rank) => [`p${rank}`, `${name}_p${rank}_ms`]));
const percent = (value) => (value == null ? MISSING : `${compact(value)}%`);
const DISK = { title: "Disk", about: "in use", format: percent };
const LAG = { title: "Lag", about: "behind the leader", format: milliseconds, whole: true };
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
  { ...DISK, fields: { Used: "disk_used_percent" } },
];
const MEMBER_CHARTS = [...CHARTS, { ...LAG, fields: { Lag: "lag_ms" } }];
// These charts have one field, and a line for each member.
const ENSEMBLE_CHARTS = [
  { title: "Reads", about: "per second", format: compact, field: "reads_per_s" },
  { title: "Writes", about: "per second", format: compact, field: "writes_per_s" },
  { ...LAG, field: "lag_ms" },
  { title: "Read latency", about: "p99", format: milliseconds, field: "read_p99_ms" },
  { title: "Write latency", about: "p99", format: milliseconds, field: "write_p99_ms" },
  { title: "Fsync", about: "p99", format: milliseconds, field: "fsync_p99_ms" },
  { title: "Connections", ...COUNTS, field: "connections" },
  { title: "Watches", ...COUNTS, field: "watches" },
  { title: "Backlog", about: "waiting requests", ...COUNTS, field: "outstanding" },
  { title: "Znodes", ...COUNTS, field: "znodes" },
  { title: "Memory", about: "of all processes", format: bytes, field: "memory_bytes" },
  { ...DISK, field: "disk_used_percent" },
];

const line = (title, samples, field) => ({ title, values: samples.map((sample) => sample[field] ?? null) });

/** `seriesOf` returns the lines of a chart. */
function Grid({ kind = "", charts, seriesOf, times, now, minutes }) {
  if (times.length < 2) return html`<${Card}><${Empty} icon="charts" title="Waiting for the first samples" /><//>`;
  const span = [now / 1000 - minutes * 60, now / 1000];
  const card = (chart) => html`
    <${Card} key=${chart.title} title=${chart.title} about=${chart.about}>
      <${Chart} label=${chart.title} span=${span} times=${times} series=${seriesOf(chart)}
        format=${chart.format} whole=${chart.whole} />
    <//>
  `;
  return html`<div class="charts ${kind}">${charts.map(card)}</div>`;
}

function ThisServer({ data: { now, samples, standalone }, minutes }) {
  const seriesOf = ({ fields }) => Object.entries(fields).map(([title, field]) => line(title, samples, field));
  return html`
    <${Grid} charts=${standalone ? CHARTS : MEMBER_CHARTS} seriesOf=${seriesOf} now=${now} minutes=${minutes}
      times=${samples.map((sample) => sample.time_ms / 1000)} />
  `;
}

function AllServers({ data, minutes, ownId }) {
  const stepMs = minutes > RECENT_MINUTES ? 60000 : 5000;
  const steps = (minutes * 60000) / stepMs;
  const times = Array.from({ length: steps }, (_, index) => (data.time_ms - (steps - 1 - index) * stepMs) / 1000);
  // A silent member keeps its place, so that the other members keep their colors.
  const silent = data.silent_members.filter(({ id }) => id !== ownId).map(({ id }) => ({ id, samples: [] }));
  const members = [{ ...data, id: ownId }, ...data.other_members, ...silent]
    .sort((one, other) => one.id - other.id)
    .map((member) => [`${member.id}:`, resampled(member, steps, stepMs)]);
  const seriesOf = ({ field }) => members.map(([title, samples]) => line(title, samples, field));
  return html`
    <${Silent} members=${data.silent_members} />
    <${Grid} kind="by-server" charts=${ENSEMBLE_CHARTS} seriesOf=${seriesOf} now=${data.time_ms} minutes=${minutes}
      times=${times} />
  `;
}

export function Charts({ me, parameters }) {
  const [frozen, setFrozen] = useState(null);
  const [standalone, setStandalone] = useState(null);
  const [range] = RANGES.find(([value]) => value === parameters.minutes) ?? RANGES[0];
  const minutes = +range;
  const live = minutes <= RECENT_MINUTES;
  const all = !standalone && scopeOf(parameters.members) === "all";
  const key = `${minutes} ${all}`;
  const paused = frozen?.key === key;
  const load = () => (all ? get("series", { minutes, members: "all" }) : loadSamples(minutes));
  const result = useLoad(key, load, { every: paused ? null : !live ? 30000 : all ? 5000 : 1000 });
  useLayoutEffect(() => setStandalone((last) => result.data?.standalone ?? last), [result.data]);
  useLayoutEffect(() => setFrozen(null), [key]);
  const pause = () => setFrozen(paused ? null : { key, data: result.data });
  const peaks = `the highest value of ${live ? "every 5 seconds" : "each minute"}`;
  const about = all ? `By server ID: ${peaks}.` : live ? "This server, second by second." : `This server: ${peaks}.`;
  const actions = html`
    <${Scope} data=${standalone !== null && { standalone }} members=${parameters.members} />
    <${Choice} label="Time range" options=${RANGES} value=${range} onChange=${(value) => amend({ minutes: value })} />
    <button type="button" class="button" onClick=${pause}>${paused ? "Resume" : "Pause"}</button>
  `;
  const view = (data) => html`
    <${all ? AllServers : ThisServer} data=${(paused && frozen.data) || data} minutes=${minutes} ownId=${me.server_id} />
  `;
  return html`
    <${Page} title="Charts" about=${paused ? "Paused." : about} actions=${actions}>
      <${Loaded} result=${result}>${view}<//>
    <//>
  `;
}
