"""What subscribers are told while some partitions cannot be read."""

import os
import subprocess
from contextlib import ExitStack

from three_nodes import Cluster

import embergrid


def test_subscribers_learn_which_partitions_are_down(tmp_path, monkeypatch):
    monkeypatch.setenv("EMBERGRID_NODE__BACKUP_COUNT", "0")
    with ExitStack() as stack:
        cluster = Cluster(stack, tmp_path)
        grid = stack.enter_context(embergrid.connect(cluster.addresses[0], timeout=120))
        notes = grid.create_map("notes", kind="plain")
        status = grid.status(partitions=True)
        victim = 1 if status["leader"] == "n2" else 2
        down = {each["partition"] for each in status["partitions"]["each"] if each["primary"] == f"n{victim}"}

        events = stack.enter_context(notes.subscribe())
        cluster.nodes[victim].kill()
        event = events.next(120)
        assert event.kind == "unavailable" and event.partition in down

        command = [os.environ["EMBERGRID_BINARY"], "--addr", cluster.addresses[0], "subscribe", "notes"]
        ended = subprocess.run([*command, "--timeout", "1"], capture_output=True, text=True, check=True)
        assert "rows may be missing" in ended.stderr
