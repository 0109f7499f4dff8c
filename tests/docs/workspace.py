"""The machine of a page's reader: a directory like the repository's root, terminals, and the servers that the page names."""

import os
import random
import re
import shutil
import socket
import sys
from pathlib import Path

from harness import BINARY, PASSWORD, ROOT, Server, free_port, probe_ports
from terminal import Terminal

NODE_PORTS = (7700, 7701, 7710, 7711, 7720, 7721)
SERVER_PORTS = {"kafka": "9092", "postgres": "5432"}
#: The ports of an MQTT broker and of a collector of traces, which a page starts itself.
OWN_SERVER_PORTS = ("1883", "4318")


def free_node_ports(stack):
    """Maps the ports of the pages to free ones with as many digits, so that tables keep their widths."""
    for shift in random.sample(range(300, 1_300, 25), 40):
        try:
            # One more port stays bound, as a lock against other runs.
            stack.enter_context(socket.socket()).bind(("127.0.0.1", max(NODE_PORTS) + shift + 1))
            probe_ports(port + shift for port in NODE_PORTS)
        except OSError:
            continue
        return {f"127.0.0.1:{port}": f"127.0.0.1:{port + shift}" for port in NODE_PORTS}
    raise OSError("no ports are free")


def replace(text, replacements):
    return re.sub("|".join(map(re.escape, replacements)), lambda found: replacements[found[0]], text)


class Workspace:
    def __init__(self, directory, commands, stack):
        """Starts a node, unless the first of the page's `commands` does. `stack` stops all processes."""
        self.directory, self.stack = directory, stack
        self.replacements = free_node_ports(stack) | {"/tmp/lake": str(directory / "lake")}
        for name, port in SERVER_PORTS.items():
            if any(port in command for command in commands):
                server = Server(name)
                stack.callback(server.close)
                self.replacements[port] = str(server.port)
        for port in OWN_SERVER_PORTS:
            if any(port in command for command in commands):
                self.replacements[port] = str(free_port())
        self._copy_repository()
        self.terminal, self.other_terminal = self._open_terminal(), None
        if "embergrid node" not in commands[0]:
            self.start_in_other_terminal("embergrid node 2>node.log || cat node.log")

    def _copy_repository(self):
        (self.directory / "models").symlink_to(ROOT / "models")
        shutil.copytree(ROOT / "proto", self.directory / "proto")
        shutil.copytree(ROOT / "src/docs/examples", self.directory / "src/docs/examples", ignore=shutil.ignore_patterns("bin"))
        for file in ROOT.glob("cluster/*.toml"):
            self.save(file.relative_to(ROOT), file.read_text())
        self.save("bin/kafka-topics.sh", f'#!/bin/sh\nexec "{ROOT}/tests/connectors/servers" topics "$@"\n')
        (self.directory / "bin/kafka-topics.sh").chmod(0o755)
        (self.directory / "bin/embergrid").symlink_to(Path(BINARY).resolve())

    def _open_terminal(self):
        environment = {name: value for name, value in os.environ.items() if not name.startswith("EMBERGRID_") or "_TEST_" in name}
        environment |= {
            # pip installs `duckdb` beside Python.
            "PATH": f"{self.directory / 'bin'}:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "TERM": "xterm",
            "PAGER": "cat",
            "OMP_NUM_THREADS": "1",
            "PGPASSWORD": PASSWORD,
            "EMBERGRID_ADDR": self.replacements["127.0.0.1:7700"],
            "EMBERGRID_NODE__LISTEN": self.replacements["127.0.0.1:7700"],
            "EMBERGRID_NODE__PEER_LISTEN": self.replacements["127.0.0.1:7701"],
            # An unoptimised node on a busy machine must not be taken for dead.
            "EMBERGRID_NODE__FAILURE_TIMEOUT_MS": "2000",
        }
        terminal = Terminal(self.directory, environment)
        self.stack.callback(terminal.close)
        return terminal

    def save(self, name, text):
        (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
        (self.directory / name).write_text(replace(text, self.replacements))

    def start_in_other_terminal(self, commands):
        """Starts a command that does not end, and waits until it prints; for a node, until it prints that it serves."""
        terminal = self.other_terminal = self._open_terminal()
        terminal.start(replace(commands, self.replacements))
        terminal.wait_for("clients at" if "embergrid node" in commands else "\n")

    def run(self, commands):
        """Returns whether a command has failed, and the output. Without commands, that of the other terminal."""
        terminal = self.terminal if commands else self.other_terminal
        has_failed = bool(commands) and terminal.run(replace(commands, self.replacements))
        restored = {local: shown for shown, local in self.replacements.items() if not local.isdigit()}
        return has_failed, replace(terminal.text(), restored) + "\n"
