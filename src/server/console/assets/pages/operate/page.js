// Operate: one tab for each thing that an operator acts on.

import { cli, curl } from "../../quote.js";
import { href } from "../../route.js";
import { useSession } from "../../session.js";
import { html } from "../../ui/html.js";
import { Empty, Needs, Page } from "../../ui/layout.js";
import { Audit } from "./audit.js";
import { Backups } from "./backups.js";
import { Connectors } from "./connectors.js";
import { Jobs } from "./jobs.js";
import { Nodes } from "./nodes.js";
import { SlowWrites } from "./slow_writes.js";
import { Users } from "./users.js";

const TABS = [
  { name: "connectors", title: "Connectors", view: Connectors, command: () => cli("connector list") },
  { name: "jobs", title: "Jobs", view: Jobs, command: () => cli("job list") },
  { name: "nodes", title: "Nodes", view: Nodes, grant: "monitor", command: () => cli("cluster status") },
  { name: "slow-writes", title: "Slow writes", view: SlowWrites, grant: "monitor", command: () => cli("cluster slow-writes") },
  { name: "backups", title: "Backups", view: Backups, grant: "monitor", command: () => cli("get", ["backup"]) },
  { name: "users", title: "Users", view: Users, grant: "operate", command: () => cli("user list") },
  { name: "audit", title: "Audit log", view: Audit, grant: "operate", command: (hasUsers) => curl("cluster/audit", hasUsers) },
];

export function Operate({ tab: name = TABS[0].name, params }) {
  const [{ identity }, tab] = [useSession(), TABS.find((tab) => tab.name === name)];
  const link = (one) => html`<a href=${href(["operate", one.name])} aria-current=${one === tab ? "page" : null}>${one.title}</a>`;
  const view = tab ? html`<${tab.view} params=${params} />` : html`<${Empty}>There is no such tab.<//>`;
  return html`
    <${Page} title="Operate" commands=${tab ? [tab.command(Boolean(identity.user))] : []}>
      <nav class="tabs" aria-label="Operate">${TABS.map(link)}</nav>
      ${tab?.grant ? html`<${Needs} grant=${tab.grant} to="see the ${tab.title.toLowerCase()}">${view}<//>` : view}
    <//>`;
}
