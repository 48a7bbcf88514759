// The sign-in form.

import { send } from "../lib/api.js";
import { drafts, leaveFor } from "../lib/drafts.js";
import { html, useLayoutEffect, useRef, useState } from "../lib/libraries.js";
import { Alert, Notice } from "../parts/layout.js";
import { Text } from "../parts/text.js";

const WITHOUT_PASSWORD = {
  ip: "You will be identified by your IP address.",
  x509: "You will be identified by your browser's client certificate.",
};

/** The credentials of other schemes may be a token without a user. */
const WITH_USER = ["digest", "sasl"];

/** Returns the scheme that people most likely use: a plugin with passwords, such as LDAP, is there for them. */
function preferred(schemes, { login_required }) {
  const forPeople = schemes.find(({ name, password, token }) => password && !token && !WITH_USER.includes(name));
  if (forPeople) return forPeople;
  const strong = login_required ? schemes.filter(({ weak }) => !weak) : [];
  const withPassword = ({ password }) => password;
  return (
    strong.find(({ name }) => name === "x509") ?? strong.find(withPassword) ?? schemes.find(withPassword) ?? schemes[0]
  );
}

/** Says before the sign-in why a scheme may show nothing, and what the operator can do about it. */
function Weak({ me, scheme }) {
  const lacksCertificate = me.client_schemes.includes("x509") && !me.schemes.some(({ name }) => name === "x509");
  return html`
    <${Notice} title=${lacksCertificate ? "This connection has no client certificate" : null}>
      With <${Text}
        value=${scheme.name} />, you see only what an ACL or a role such as <code>role.monitor</code> grants you
        by name.
      ${
        lacksCertificate &&
        html` To sign in with a certificate as clients do,
          set <code>admin.forceHttps</code> and <code>admin.needClientAuth</code>.`
      }
    <//>
  `;
}

export function SignIn({ me, refusal, onDone, onCancel }) {
  const schemes = me.schemes.filter(({ offered }) => offered);
  const [scheme, setScheme] = useState(preferred(schemes, me));
  const [error, setError] = useState(refusal);
  const form = useRef();
  useLayoutEffect(() => {
    document.title = "Sign in · zkd";
    form.current.querySelector("input, button")?.focus();
  }, []);

  function submit(event) {
    event.preventDefault();
    setError(null);
    const body = { ...Object.fromEntries(new FormData(form.current)), scheme: scheme.name };
    if (scheme.token) body.password = body.password.trim();
    send("POST", "login", {}, body).then(onDone, setError);
  }

  function redirect({ name }) {
    setError(null);
    send("POST", "sign-in", {}, { scheme: name, page: location.href }).then(({ url }) => leaveFor(url), setError);
  }

  const elsewhere = me.schemes.filter(({ sign_in_label }) => sign_in_label);
  const choose = ({ target }) => setScheme(schemes[target.selectedIndex]);
  return html`
    <main class="alone">
      <form class="card sign-in" method="post" ref=${form} onSubmit=${submit}>
        <img src="icon.svg" alt="" width="40" height="40" />
        <div>
          <h1>Sign in to zkd</h1>
          <p class="muted">Use the credentials of a ZooKeeper client. ACLs determine what you can see and change.</p>
          <p class="muted">To sign in as the operator, open the link in <code>dataDir/console.url</code> on the server.</p>
        </div>
        ${
          !me.signed_in &&
          drafts.size > 0 &&
          html`
            <${Notice} title="Your sign-in has ended">Sign in again as the same user to get your unsaved text back.<//>
          `
        }
        ${elsewhere.map(
          (one) => html`
            <button type="button" class="button primary" onClick=${() => redirect(one)}>
              <${Text} value=${one.sign_in_label} />
            </button>
          `,
        )}
        ${elsewhere.length > 0 && html`<p class="muted or">or</p>`}
        ${
          scheme?.token &&
          html`<label>Token<input name="password" type="password" required autocomplete="off" /></label>`
        }
        ${
          scheme?.password &&
          !scheme.token &&
          html`
            <label>
              User<input name="user" required=${WITH_USER.includes(scheme.name)} autocomplete="username"
                autocapitalize="off" spellcheck=${false} />
            </label>
            <label>Password<input name="password" type="password" autocomplete="current-password" /></label>
          `
        }
        ${
          schemes.length > 1 &&
          html`
            <label>
              Scheme<select value=${scheme.name}
                onChange=${choose}>${schemes.map(({ name }) => html`<option>${name}</option>`)}</select>
            </label>
          `
        }
        ${
          !scheme &&
          html`<${Notice} tone="warning">This server has no auth provider that supports signing in from a browser.<//>`
        }
        ${scheme && !scheme.password && html`<p class="muted">${WITHOUT_PASSWORD[scheme.name]}</p>`}
        ${scheme?.weak && me.login_required && html`<${Weak} me=${me} scheme=${scheme} />`}
        <${Alert} error=${error} />
        ${scheme && html`<button class=${elsewhere.length ? "button" : "button primary"}>Sign in</button>`}
        ${onCancel && html`<button type="button" class="button" onClick=${onCancel}>Cancel</button>`}
      </form>
    </main>
  `;
}
