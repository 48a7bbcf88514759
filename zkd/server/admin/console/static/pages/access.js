// The user's identities, groups and role, and the explanation of what the server allows.

import { capital } from "../lib/format.js";
import { html, useEffect, useRef, useState } from "../lib/libraries.js";
import { useApi } from "../lib/load.js";
import { go } from "../lib/router.js";
import { Alert, Card, Facts, Notice, Page } from "../parts/layout.js";
import { PathLink } from "../parts/links.js";
import { SignInButton } from "../parts/states.js";
import { Message, Text } from "../parts/text.js";

const OPERATIONS = {
  get: "Read data and children",
  set: "Set data",
  create: "Create",
  delete: "Delete",
  getAcl: "Read the ACL",
  setAcl: "Set the ACL",
};
const ROLES = {
  monitor: "may see the state of the ensemble",
  backup: "may also download snapshots",
  admin: "may use all admin commands",
};
const VERDICTS = { allowed: ["good", "Allowed"], refused: ["critical", "Denied"], unknown: ["warning", "Not known"] };

const UNSCROLLED = 3;

const named = ({ scheme, id }) => (scheme === "super" ? "superuser" : `${scheme}:${id}`);

function Names({ identities }) {
  if (!identities.length) return html`<span class="muted">none</span>`;
  return html`
    <ul tabindex=${identities.length > UNSCROLLED ? 0 : null}>
      ${identities.map((one) => html`<li class="mono"><${Text} value=${named(one)} /></li>`)}
    </ul>
  `;
}

function Identities({ me }) {
  const groups = new Set(me.groups.map(named));
  const role = html`
    ${me.role ?? "none"}
    <div class="note">${ROLES[me.role] ?? "role.monitor, role.backup and role.admin give roles"}</div>
  `;
  const facts = [
    ["Login", html`<${Names} identities=${me.identities.filter((one) => !groups.has(named(one)))} />`],
    ["Groups", html`<${Names} identities=${me.groups} />`],
    ["From the connection", html`<${Names} identities=${me.connection_identities} />`],
    ["Role", role],
    ["Changes", me.may_write ? "as the ACLs allow" : me.write_enabled ? "after signing in" : "none (console.write)"],
  ];
  return html`
    <${Card} kind="identities" title="Your identities"
      about="ACL entries are matched against them. A role never replaces an ACL."
      actions=${!me.signed_in && html`<${SignInButton} />`}>
      <${Facts} facts=${facts} />
    <//>
  `;
}

function Explanation({ path, operation, me }) {
  const { data, error } = useApi("why", { path, operation });
  // On a phone the explanation is below the identities.
  useEffect(() => {
    if (data || error) scrollTo(0, document.body.scrollHeight);
  }, [path, operation, Boolean(data || error)]);
  if (error) return html`<${Alert} error=${error} tone="warning" title="There is no explanation" />`;
  if (!data) return null;
  const [tone, title] = VERDICTS[data.verdict];
  const sentence = (text) => html`<p><${Text} value="${capital(text)}." /></p>`;
  const mayBeMistyped = data.verdict === "refused" && !data.shows_acl && me.verified === false;
  return html`
    <${Notice} tone=${tone} role="status" title=${title}>
      <p>This needs ${data.permission} in the ACL of <${PathLink} path=${data.acl_of} />.</p>
      ${[data.reason, ...data.notes].map(sentence)}
      ${data.hint && html`<p><${Message} value=${data.hint} /></p>`}
      ${
        mayBeMistyped &&
        html`<p>If the ACL names you, sign in again: the digest scheme does not reject a wrong password.</p>`
      }
    <//>
  `;
}

export function Access({ me, parameters: { path, operation = "get" } }) {
  const form = useRef();
  const [asked, setAsked] = useState(0);

  function ask(event) {
    event.preventDefault();
    setAsked(asked + 1);
    go("access", Object.fromEntries(new FormData(form.current)));
  }

  const option = ([name, title]) => html`<option value=${name} defaultSelected=${name === operation}>${title}</option>`;
  return html`
    <${Page} title="Access" about="Who you are to this server, and why it allows or denies a request.">
      <${Identities} me=${me} />
      <${Card} title="Explain a request">
        <form class="question" key="${operation} ${path}" ref=${form} onSubmit=${ask}>
          <label>Operation<select name="operation">${Object.entries(OPERATIONS).map(option)}</select></label>
          <label>Path<input name="path" class="mono" defaultValue=${path} placeholder="/app/config" required
            autocomplete="off" autocapitalize="off" spellcheck=${false} /></label>
          <button class="button primary">Explain</button>
        </form>
        ${path && html`<${Explanation} key=${asked} path=${path} operation=${operation} me=${me} />`}
      <//>
    <//>
  `;
}
