"""The pipeline of README.md, word for word. Only ports and the directory of the files are replaced."""

import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import tomllib
from clients import parquet_rows, sql
from harness import BINARY, PASSWORD, PATIENCE_S, ROOT, eventually, free_port

PIPELINE = "cluster/payments.pipeline.toml"


def paragraphs():
    """The commands of the README's pipeline: those that start the node, run the pipeline, and read the results."""
    section = (ROOT / "README.md").read_text().split("## From Kafka to scores")[1]
    return section.split("```sh\n")[1].split("\n```")[0].split("\n\n")


class Terminal:
    """A shell in a directory like the repository's root, with the README's programs on its path."""

    def __init__(self, directory, kafka, postgres):
        self.directory, self.lake = directory, directory / "lake"
        self.replacements = {"9092": kafka.port, "5432": postgres.port, "/tmp/lake": self.lake}
        (directory / "models").symlink_to(ROOT / "models")
        (directory / "cluster").mkdir()
        (directory / PIPELINE).write_text(self.localised((ROOT / PIPELINE).read_text()))
        programs = directory / "bin"
        programs.mkdir()
        (programs / "embergrid").symlink_to(Path(BINARY).resolve())
        (programs / "kafka-topics.sh").write_text(f'#!/bin/sh\nexec "{ROOT}/tests/connectors/servers" topics "$@"\n')
        (programs / "kafka-topics.sh").chmod(0o755)
        port = free_port()
        self.environment = {
            **os.environ,
            # pip installs `duckdb` beside Python.
            "PATH": f"{programs}:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PGPASSWORD": PASSWORD,
            "EMBERGRID_ADDR": f"127.0.0.1:{port}",
            "EMBERGRID_NODE__LISTEN": f"127.0.0.1:{port}",
            "EMBERGRID_NODE__PEER_LISTEN": f"127.0.0.1:{port + 1}",
        }

    def localised(self, text):
        return re.sub("|".join(self.replacements), lambda found: str(self.replacements[found[0]]), text)

    def start(self, commands, **options):
        shell = ["bash", "-euo", "pipefail", "-c", self.localised(commands)]
        return subprocess.Popen(shell, cwd=self.directory, env=self.environment, stdin=subprocess.DEVNULL, **options)

    def run(self, commands):
        """The output of commands that must succeed."""
        shell = self.start(commands, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        output, errors = shell.communicate(timeout=PATIENCE_S)
        assert shell.returncode == 0, f"{commands}\n{output}{errors}"
        return output


@pytest.fixture
def terminal(tmp_path, kafka, postgres):
    """The second terminal, while the first one runs the node."""
    terminal = Terminal(tmp_path, kafka, postgres)
    node = terminal.start(paragraphs()[0], start_new_session=True)
    try:
        eventually(lambda: node.poll() is not None or terminal.run("embergrid health"))
        assert node.poll() is None
        yield terminal
    finally:
        if node.poll() is None:
            os.killpg(node.pid, signal.SIGKILL)
            node.wait()


def test_the_commands_of_the_readme_fill_topic_table_and_files(terminal, postgres):
    _, start, results = paragraphs()
    list_connectors, read_topic, read_table, read_files = results.splitlines()
    terminal.run(start)

    def scores():
        rows = terminal.run("embergrid --json map export payments").splitlines()
        found = {row["id"]: row["fraud"] for row in map(json.loads, rows) if row["fraud"] is not None}
        assert sorted(found) == list(range(1, 1001))
        return found

    expected = eventually(scores)
    alerts = {key: score for key, score in expected.items() if score > 0.9}
    assert alerts

    def check(rows, wanted):
        assert len(rows) == len(wanted) and dict(rows) == pytest.approx(wanted)

    def sent():
        return [(row["id"], row["fraud"]) for row in map(json.loads, terminal.run(read_topic).splitlines())]

    eventually(lambda: check(sent(), alerts))
    eventually(lambda: check([(row["id"], row["fraud"]) for row in sql(postgres, "select * from payments")], expected))
    eventually(lambda: check(parquet_rows(terminal.lake / "payments", "id, fraud"), expected))
    for command in read_table, read_files:
        assert re.search(r"\b1000\b", terminal.run(command))
    eventually(lambda: terminal.run(list_connectors).count("running") == 4)


def test_the_pipeline_has_the_map_and_the_binding_of_their_own_files():
    pipeline, schema, binding = (tomllib.loads((ROOT / f"cluster/payments.{name}.toml").read_text()) for name in ("pipeline", "schema", "binding"))
    # The pipeline only scores.
    del binding["decision"], binding["reasons"]
    schema["scores"] = [score for score in schema["scores"] if score["name"] in binding["outputs"]]
    assert schema == {"format": 1, "map": "payments", **pipeline["map"]["payments"]}
    assert binding == {"format": 1, "name": "fraud", **pipeline["binding"]["fraud"]}
