// The form for the access token.

import { useState } from "preact/hooks";
import { ApiError } from "../api.js";
import { useSession } from "../session.js";
import { html } from "../ui/html.js";
import { Notice, Page, Problem } from "../ui/layout.js";

export function Login() {
  const { logIn, wasRevoked } = useSession();
  const [error, setError] = useState(null);

  function submit(event) {
    event.preventDefault();
    const text = event.target.elements.token.value.trim();
    if (/^[0-9a-f]{64}$/i.test(text)) logIn(text).catch(setError);
    else setError(new ApiError("invalid", "this is not an access token", "a token has 64 hexadecimal digits"));
  }

  return html`
    <div class="narrow stack">
      <${Page} title="Log in">
        <form class="card" onSubmit=${submit}>
          ${wasRevoked && html`<${Notice} tone="warn">Your token is no longer valid.<//>`}
          ${!isSecureContext && html`<${Notice} tone="bad">This connection is not encrypted: others on the network can read the token. Use https.<//>`}
          <label>Access token<input id="token" type="password" required autofocus autocomplete="off" /></label>
          ${error && html`<${Problem} error=${error} />`}
          <button class="primary">Log in</button>
          <p class="muted">
            An administrator gets you a token with <code>embergrid user add</code>. The browser keeps it for this node's tabs until you log out.
          </p>
        </form>
      <//>
    </div>`;
}
