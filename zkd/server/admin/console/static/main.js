// Starts the console: asks who the user is, then shows the sign-in form or the pages.

import { send, server } from "./lib/api.js";
import { drafts, keepDraftsOf, userOf } from "./lib/drafts.js";
import { useEvent } from "./lib/events.js";
import { html, render, useLayoutEffect, useState } from "./lib/libraries.js";
import { useApi } from "./lib/load.js";
import { SignIn } from "./pages/sign-in.js";
import { Loaded, signInForm } from "./parts/states.js";
import { Shell } from "./shell.js";

/** Signs in with the token of the operator's link, and takes the token out of the address. Returns the error, if any. */
async function followLink() {
  const [, password] = location.hash.match(/^#token=(.*)$/s) ?? [];
  if (password === undefined) return null;
  history.replaceState(null, "", location.pathname + location.search);
  return send("POST", "login", {}, { scheme: "zkd-link", password }).then(
    () => null,
    (error) => error,
  );
}

function Console({ linkError }) {
  const result = useApi("me", {}, { every: 30000 });
  const [away, setAway] = useState(false);
  const [signingIn, setSigningIn] = useState(false);
  const [refusal, setRefusal] = useState(linkError);
  useEvent(server, "away", () => setAway(true));
  useEvent(server, "answer", () => setAway(false));
  useEvent(server, "login", result.reload);
  useEvent(signInForm, "open", () => setSigningIn(true));

  const me = result.data;
  const user = me && userOf(me);
  useLayoutEffect(() => {
    // The form opens when a sign-in ends with unsaved text, and closes when another tab signs in.
    setSigningIn(user === null && drafts.size > 0);
  }, [user]);
  if (!me) return html`<main class="alone"><h1 class="unseen">zkd console</h1><${Loaded} result=${result} /></main>`;
  keepDraftsOf(user);
  const required = me.login_required && !me.signed_in;
  if (!required && !signingIn && !refusal) return html`<${Shell} key=${user} me=${me} away=${away} />`;
  const close = () => {
    setSigningIn(false);
    setRefusal(null);
  };
  const done = () => {
    close();
    result.reload();
  };
  return html`<${SignIn} me=${me} refusal=${refusal} onDone=${done} onCancel=${required ? null : close} />`;
}

// A link that is pasted into an open console changes only the fragment, and loads nothing.
addEventListener("hashchange", () => location.hash.startsWith("#token=") && location.reload());
render(html`<${Console} linkError=${await followLink()} />`, document.getElementById("console"));
