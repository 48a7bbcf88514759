// Elections, expiries and other events, as marks in time and as a list.

import { get } from "../../lib/api.js";
import { capital, dayTick, minuteTick, moment, plural } from "../../lib/format.js";
import { html, useState } from "../../lib/libraries.js";
import { useLoad } from "../../lib/load.js";
import { amend } from "../../lib/router.js";
import { Choice } from "../../parts/controls.js";
import { Card } from "../../parts/layout.js";
import { Silent } from "../../parts/silent.js";
import { Loaded } from "../../parts/states.js";
import { Message, visible } from "../../parts/text.js";

// The parameter `range`, its title and its minutes.
const RANGES = [
  ["10m", "10 min", 10],
  ["1h", "1 h", 60],
  ["24h", "24 h", 1440],
  ["7d", "7 days", 10080],
];
const LANES = ["Elections", "Expirations", "Other"];
const FEW = 5;

const laneOf = ({ kind }) => (kind === "election" ? 0 : kind === "expiry" ? 1 : 2);

function Lanes({ events, from, span }) {
  const place = (time) => Math.min(100, Math.max(0, (100 * (time - from)) / span));
  // A storm of equal events is as wide as it lasted.
  const mark = (event) => html`
    <span class="mark lane-${laneOf(event)}" title="${moment(event.time_ms)} ${visible(event.text)}"
      style=${{
        left: `${place(event.time_ms)}%`,
        paddingLeft: event.count > 1 && laneOf(event) > 0 ? `${place(event.until_ms) - place(event.time_ms)}%` : 0,
      }}></span>
  `;
  const tick = (share) => (span > 86400000 ? dayTick : minuteTick)(new Date(from + share * span));
  const inLane = (lane) => events.filter((event) => laneOf(event) === lane && !event.misdated);
  return html`
    <div class="lanes" role="img"
      aria-label=${LANES.map((title, lane) => `${title}: ${inLane(lane).length}`).join(", ")}>
      ${LANES.map((title, lane) => html`<span>${title}</span><div class="lane">${inLane(lane).map(mark)}</div>`)}
      <div class="ticks">${[0, 0.25, 0.5, 0.75].map((share) => html`<span>${tick(share)}</span>`)}<span>now</span></div>
    </div>
  `;
}

function Events({ events, truncated, standalone }) {
  const [all, setAll] = useState(false);
  const line = (event) => html`
    <li><time>${moment(event.time_ms)}</time><span class="mark lane-${laneOf(event)}"></span>
      <span>
        ${!standalone && html`<span class="muted">Server ${event.server}: </span>`}
        <${Message} value=${standalone ? capital(event.text) : event.text} />
        ${event.misdated && html`<span class="muted"> (dated in the future: the clock was set back)</span>`}
      </span>
    </li>
  `;
  if (!events.length) return html`<p class="card-foot">No events in this time range.</p>`;
  return html`
    <ol class="events">${events
      .toReversed()
      .slice(0, all ? undefined : FEW)
      .map(line)}</ol>
    ${
      events.length > FEW &&
      html`
        <div class="card-foot">
          <button type="button" class="button" aria-expanded=${all} onClick=${() => setAll(!all)}>
            ${all ? "Show fewer" : `Show ${truncated ? "the last" : "all"} ${plural(events.length, "event")}`}
          </button>
        </div>
      `
    }
  `;
}

const Missing = ({ members }) => members.length > 0 && html`<div class="padded"><${Silent} members=${members} /></div>`;

export function Timeline({ range, now }) {
  const [chosen, , minutes] = RANGES.find(([value]) => value === range) ?? RANGES[1];
  const span = minutes * 60000;
  // The server's clock decides what is in the range, and the browser's only how much time has passed.
  const [skew] = useState(now - Date.now());
  const load = () => get("timeline", { members: "all", since_ms: Math.round(Date.now() + skew - span) });
  const timeline = useLoad(chosen, load, { every: 10000, keep: true });
  const ranges = html`
    <${Choice} label="Time range" options=${RANGES} value=${chosen} onChange=${(value) => amend({ range: value })} />
  `;
  return html`
    <${Card} title="Timeline" actions=${ranges}>
      <${Loaded} result=${timeline}>
        ${(data) => html`
          <${Lanes} events=${data.events} from=${now - span} span=${span} />
          <${Events} ...${data} />
          <${Missing} members=${data.silent_members} />
        `}
      <//>
    <//>
  `;
}
