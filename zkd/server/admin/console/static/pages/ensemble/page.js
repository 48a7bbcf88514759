// The first page: what is wrong, the main figures, the members and the timeline.

import { bytes, count, MISSING, milliseconds, plural, rate } from "../../lib/format.js";
import { html } from "../../lib/libraries.js";
import { link } from "../../lib/router.js";
import { useSamples } from "../../lib/series.js";
import { Sparkline } from "../../parts/chart.js";
import { Notice, Page } from "../../parts/layout.js";
import { outageIn, Problem } from "../../parts/problem.js";
import { Loaded } from "../../parts/states.js";
import { Members } from "./members.js";
import { Timeline } from "./timeline.js";

const BANNERS_MAX = 3;

function Health({ overview }) {
  const { problems, members, standalone, leader_id, time_ms } = overview;
  const unknown = members.filter((member) => member.serving == null).length;
  const serving = members.filter((member) => member.serving).length;
  const others = unknown
    ? `The problems of ${plural(unknown, "member")} are unknown to this server.`
    : `${serving} of ${plural(members.length, "member")} serving clients.`;
  const well = standalone
    ? "The standalone server is serving clients."
    : `Server ${leader_id} is the leader. ${others}`;
  const banner = (problem) => html`<${Problem} problem=${problem} now=${time_ms} />`;
  // An outage explains most other problems, so they wait behind it.
  const outage = outageIn(overview);
  const first = outage ? [outage] : problems.slice(0, problems.length > BANNERS_MAX ? BANNERS_MAX - 1 : undefined);
  const rest = problems.filter((problem) => !first.includes(problem));
  return html`
    <section class="health" aria-label="Health">
      ${
        problems.length
          ? first.map(banner)
          : html`<${Notice} tone=${unknown ? "info" : "good"} title="No problems ${unknown ? "known" : "found"}">${well}<//>`
      }
      ${
        rest.length > 0 &&
        html`
          <details>
            <summary>${plural(rest.length, "more problem")}</summary>
            <div class="health">${rest.map(banner)}</div>
          </details>
        `
      }
    </section>
  `;
}

function Figure({ title, value, note, values, page }) {
  return html`
    <a class="card figure" href=${link(page)}>
      <span class="muted">${title}</span>
      <b>${value}</b>
      <span class="note">${note}</span>
      <${Sparkline} values=${values} />
    </a>
  `;
}

function Figures({ overview }) {
  const samples = useSamples(5, 3000).data?.samples ?? [];
  const last = samples.at(-1) ?? {};
  const of = (field) => samples.map((sample) => sample[field]);
  const latency = (p99) => (p99 == null ? "no samples" : `p99 ${milliseconds(p99)}`);
  const where = overview.standalone ? "" : `, server ${overview.server_id}`;
  const watches = last.watches == null ? MISSING : plural(last.watches, "watch", "watches");
  return html`
    <section class="figures" aria-label="Figures">
      <${Figure} title="Reads/s${where}" value=${rate(last.reads_per_s)} note=${latency(last.read_p99_ms)}
        values=${of("reads_per_s")} page="charts" />
      <${Figure} title="Writes/s${where}" value=${rate(last.writes_per_s)} note=${latency(last.write_p99_ms)}
        values=${of("writes_per_s")} page="charts" />
      <${Figure} title="Sessions" value=${count(last.sessions)} note="${watches}${where}" values=${of("sessions")}
        page="sessions" />
      <${Figure} title="Znodes" value=${count(overview.znodes)} note="${bytes(overview.data_bytes)} of data"
        values=${of("znodes")} page="tree" />
    </section>
  `;
}

export function Ensemble({ overview, parameters }) {
  return html`
    <${Page} title="Ensemble">
      <${Loaded} result=${overview}>
        ${(data) => html`
          <${Health} overview=${data} />
          <${Figures} overview=${data} />
          <${Members} overview=${data} />
          <${Timeline} range=${parameters.range} now=${data.time_ms} />
        `}
      <//>
    <//>
  `;
}
