"""Runs `under_gevent.py` in processes of its own, because monkey patching cannot be undone."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.parametrize("setup", ["pass", "from gevent import monkey; monkey.patch_all()"], ids=["plain", "patched"])
def test_waiting_calls_cooperate_with_gevent(setup, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    script = f"{setup}; import pytest; raise SystemExit(pytest.main())"
    tests = Path(__file__).with_name("under_gevent.py")
    subprocess.run([sys.executable, "-c", script, "--quiet", "--noconftest", tests], check=True, timeout=600)
