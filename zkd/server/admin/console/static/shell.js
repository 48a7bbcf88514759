// The frame around every page: navigation, the user, and the state of the connection.

import { get, send } from "./lib/api.js";
import { moment, plural } from "./lib/format.js";
import { html, useErrorBoundary, useLayoutEffect, useRef, useState } from "./lib/libraries.js";
import { useLoad } from "./lib/load.js";
import { link, useRoute } from "./lib/router.js";
import { chooseTheme, useTheme } from "./lib/theme.js";
import { Access } from "./pages/access.js";
import { Backups } from "./pages/backups.js";
import { Charts } from "./pages/charts.js";
import { Ensemble } from "./pages/ensemble/page.js";
import { Locks } from "./pages/locks.js";
import { Runbooks } from "./pages/runbooks.js";
import { Sessions } from "./pages/sessions.js";
import { Slow } from "./pages/slow.js";
import { Tenants } from "./pages/tenants.js";
import { Top } from "./pages/top.js";
import { Tree } from "./pages/tree/page.js";
import { Icon, IconButton } from "./parts/icon.js";
import { Badge, Card, Notice, Page } from "./parts/layout.js";
import { OpensSessions } from "./parts/links.js";
import { outageIn, Problem } from "./parts/problem.js";
import { Empty, Failure, SignInButton } from "./parts/states.js";
import { Text } from "./parts/text.js";

// `needs` is a field of /me.
const PAGES = [
  { name: "ensemble", title: "Ensemble", view: Ensemble, needs: "may_read_status" },
  { name: "charts", title: "Charts", view: Charts, needs: "may_read_status" },
  { name: "tree", title: "Tree", view: Tree },
  { name: "sessions", title: "Sessions", view: Sessions, needs: "may_read_sessions" },
  { name: "locks", title: "Locks", view: Locks },
  { name: "top", title: "Top", rest: " lists", view: Top, needs: "may_read_sessions" },
  { name: "slow", title: "Slow", rest: " requests", view: Slow, needs: "may_read_sessions" },
  { name: "tenants", title: "Tenants", view: Tenants, needs: "may_read_status" },
  { name: "backups", title: "Backups", view: Backups, needs: "may_read_status" },
  { name: "runbooks", title: "Runbooks", view: Runbooks, needs: "may_read_status" },
  { name: "access", title: "Access", view: Access },
];

function Unknown() {
  return html`
    <${Page} title="No such page">
      <${Card}><${Empty} icon="search" title="The console has no page at this address" /><//>
    <//>
  `;
}

/** Keeps the navigation working if a page throws. */
function Guarded({ view, ...properties }) {
  const [error, reset] = useErrorBoundary((thrown) => console.error(thrown));
  return error ? html`<${Failure} error=${error} reload=${reset} />` : html`<${view} ...${properties} />`;
}

function Navigation({ pages, page, problems }) {
  const item = ({ name, title, rest }) => html`
    <a href=${link(name)} class="to-${name}" aria-current=${name === page ? "page" : null}>
      <${Icon} name=${name} />
      <span>${title}${rest && html`<span class="rest">${rest}</span>`}</span>
      ${
        name === "ensemble" &&
        problems.length > 0 &&
        html`
          <span class="badge ${problems[0].severity}" role="img" aria-label=${plural(problems.length, "problem")}>
            ${problems.length}
          </span>
        `
      }
    </a>
  `;
  // On a phone the bar scrolls sideways.
  const bar = useRef();
  useLayoutEffect(() => {
    const reveal = ([{ target }]) => {
      const current = target.querySelector("[aria-current]");
      if (current) target.scrollLeft = current.offsetLeft - (target.clientWidth - current.offsetWidth) / 2;
    };
    const resizing = new ResizeObserver(reveal);
    resizing.observe(bar.current);
    return () => resizing.disconnect();
  }, [page]);
  return html`<nav aria-label="Pages" ref=${bar}>${pages.map(item)}</nav>`;
}

/** Returns the tone and the label of the dot that says whether this server serves clients. */
function service(overview, away) {
  const own = overview?.members.find(({ self }) => self);
  if (away) return ["critical", "not responding"];
  if (own?.serving == null) return ["", "state unknown"];
  if (own.reason_code === "leader_only") return ["good", "leading, without clients"];
  if (!own.serving) return ["critical", "not serving"];
  return own.role === "read-only" ? ["warning", "serving only reads"] : ["good", "serving"];
}

const UNVERIFIED = "The digest scheme accepts any password. If the password is wrong, no ACL entry matches you.";
const SIGNED_IN = "You may still be signed in. Sign out again before you leave this browser.";

function User({ me }) {
  return html`
    <div class="user">
      <${Text} value=${me.user} />
      ${me.verified === false && html`<div class="note" title=${UNVERIFIED}>unverified</div>`}
    </div>
  `;
}

function Account({ me, onFailure }) {
  const other = useTheme() === "dark" ? "light" : "dark";
  // Loading the page again also forgets all that the user has seen.
  const signOut = () => send("POST", "logout", {}, {}).then(() => location.reload(), onFailure);
  return html`
    <div class="account">
      ${me.signed_in ? html`<${User} me=${me} />` : html`<${SignInButton} />`}
      <${IconButton} label="Use the ${other} theme" icon=${other} onClick=${() => chooseTheme(other)} />
      ${me.signed_in && html`<${IconButton} label="Sign out" icon="leave" onClick=${signOut} />`}
    </div>
  `;
}

export function Shell({ me, away }) {
  const pages = PAGES.filter(({ needs }) => !needs || me[needs]);
  const { page: asked, parameters } = useRoute();
  const page = asked || pages[0].name;
  const hasOverview = me.may_read_status || page === "ensemble";
  const overview = useLoad(hasOverview, () => (hasOverview ? get("overview") : null), {
    every: page === "ensemble" ? 3000 : 15000,
  });
  const [signOutError, setSignOutError] = useState(null);
  const main = useRef();
  const place = [page, parameters.id, parameters.name].join();
  const shown = useRef(place);
  useLayoutEffect(() => {
    if (shown.current === place) return;
    shown.current = place;
    main.current.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [place]);

  const view = PAGES.find(({ name }) => name === page)?.view ?? Unknown;
  const [tone, state] = service(overview.data, away);
  const outage = !away && view !== Ensemble && outageIn(overview.data);
  return html`
    <div class="shell">
      <header class="side">
        <button type="button" class="button skip" onClick=${() => main.current.focus()}>Skip to content</button>
        <div class="brand">
          <img src="icon.svg" alt="" width="28" height="28" />
          <b>zkd</b>
          <span class="muted">console</span>
        </div>
        <${Navigation} pages=${pages} page=${page} problems=${overview.data?.problems ?? []} />
        <div class="server">
          ${
            (hasOverview || away) &&
            html`<span class="dot ${tone}" role="img" aria-label=${state} title=${state}></span>`
          }
          <span>${overview.data?.standalone || !me.server_id ? "This server" : `Server ${me.server_id}`}</span>
          ${!me.may_write && html`<${Badge}>Read-only<//>`}
        </div>
        <${Account} me=${me} onFailure=${setSignOutError} />
      </header>
      <main ref=${main} tabindex="-1" class=${away ? "stale" : null}>
        ${
          away &&
          html`
            <${Notice} tone="critical" role="alert" title="This server is not responding">
              ${overview.data && `The data shown is from about ${moment(overview.data.time_ms)}. `}
              The console keeps trying. Every other member has its own console.
            <//>
          `
        }
        ${signOutError && html`<${Notice} tone="critical" role="alert" title="Sign-out failed">${SIGNED_IN}<//>`}
        ${outage && html`<${Problem} problem=${outage} now=${overview.data.time_ms} />`}
        <${OpensSessions.Provider} value=${me.may_read_sessions}>
          <${Guarded} key=${place} view=${view} me=${me} overview=${overview} parameters=${parameters} />
        <//>
      </main>
    </div>
  `;
}
