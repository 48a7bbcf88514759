// The runbooks of the manual, read in the console.

import { html } from "../lib/libraries.js";
import { useApi } from "../lib/load.js";
import { link } from "../lib/router.js";
import { Icon } from "../parts/icon.js";
import { Card, Page } from "../parts/layout.js";
import { Markdown } from "../parts/markdown.js";
import { Loaded } from "../parts/states.js";

const NAME = /^[a-z0-9-]+$/;

function Runbook({ name }) {
  const result = useApi(`runbooks/${name}`);
  const page = ({ markdown }) => html`
    <${Markdown} text=${markdown} />
    <p class="card-foot"><span>
      The commands assume three servers (zk1, zk2 and zk3) and a root shell on zk1 in which you have run${" "}
      <code>export ALL=zk1:2181,zk2:2181,zk3:2181</code>.
    </span></p>
  `;
  return html`
    <${Page} title=${result.data?.title ?? "Runbook"}
      actions=${html`<a class="button" href=${link("runbooks")}>All runbooks</a>`}>
      <${Card}><${Loaded} result=${result}>${page}<//><//>
    <//>
  `;
}

function List() {
  const result = useApi("runbooks");
  const item = ({ name, title }) => html`
    <a class="card runbook" href=${link("runbooks", { name })}>
      <${Icon} name="runbooks" />
      <span>${title}</span>
      <${Icon} name="right" />
    </a>
  `;
  return html`
    <${Page} title="Runbooks" about="Symptoms, commands, and how to verify the fix.">
      <${Loaded} result=${result}>${({ runbooks }) => html`<div class="halves">${runbooks.map(item)}</div>`}<//>
    <//>
  `;
}

export function Runbooks({ parameters: { name = "" } }) {
  return NAME.test(name) ? html`<${Runbook} name=${name} />` : html`<${List} />`;
}
