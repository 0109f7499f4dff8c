"""Runs `provider.mjs`."""

import json
import subprocess
import urllib.request
from pathlib import Path

from harness import PATIENCE_S, eventually, free_port


class Provider:
    """The provider `corp` for the console of one node."""

    def __init__(self, directory, address):
        self.directory, self.port, self.redirect_uri = directory, free_port(), f"http://{address}/ui/"
        self.issuer = f"http://localhost:{self.port}"
        self.start("first")

    def start(self, *keys):
        """Publishes the keys of these names, and signs with the first."""
        command = ["node", Path(__file__).with_name("provider.mjs"), str(self.port), self.redirect_uri]
        self.process = subprocess.Popen(command + [self.directory / key for key in keys], stdout=subprocess.DEVNULL)

        def answers():
            assert self.process.poll() is None, "install oidc-provider with npm, and set NODE_PATH to its node_modules"
            return self.request("/jwks")

        eventually(answers, (OSError,))

    def kill(self):
        self.process.kill()
        self.process.wait()

    def request(self, path, body=None, headers=None):
        with urllib.request.urlopen(urllib.request.Request(self.issuer + path, body and body.encode(), headers or {}), timeout=PATIENCE_S) as answer:
            return answer.read().decode()

    def resource(self, **groups):
        lines = [f"{group} = {json.dumps(grants)}" for group, grants in groups.items()]
        return f'[provider.corp]\nissuer = "{self.issuer}"\nclient_id = "console"\naudiences = ["embergrid"]\n[provider.corp.groups]\n' + "\n".join(lines)

    def access_token(self, seconds=600):
        """A token of the application `checkout`, by the client credentials flow."""
        form = "grant_type=client_credentials&resource=urn:embergrid"
        return json.loads(self.request(f"/token?seconds={seconds}", form, {"authorization": "Basic Y2hlY2tvdXQ6c2VjcmV0"}))["access_token"]

    def log_in(self, console, name):
        """Goes from the console's login page through the provider's."""
        console.other_origins.append(self.issuer)
        console.page.get_by_role("button", name="Log in with corp").click()
        console.page.get_by_placeholder("Enter any login").fill(name)
        console.page.get_by_placeholder("and password").fill("any")
        console.page.get_by_role("button", name="Sign-in").click()
        console.page.get_by_role("button", name="Continue").click()
