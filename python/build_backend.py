"""Build backend (PEP 517): maturin's, which also packs the command `embergrid` into the wheel.

The command is the workspace's release build, or the file that `EMBERGRID_BINARY` names by its absolute path.
"""

import json
import os
import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

import maturin

HERE = Path(__file__).resolve().parent
#: Where maturin looks for the wheel's data directory.
DATA = HERE / "embergrid._native.data"
#: Those of the container image. OpenSSL and zlib are linked statically, so the wheel needs neither.
FEATURES = "jemalloc,full,ssl-vendored"


def binary():
    if given := os.environ.get("EMBERGRID_BINARY"):
        if not (os.path.isabs(given) and os.path.isfile(given)):
            raise SystemExit(f"EMBERGRID_BINARY={given} is not the absolute path of a file")
        return given
    if not shutil.which("cargo"):
        raise SystemExit("building Embergrid takes Rust, and `cargo` is not on the PATH: see https://rustup.rs")
    if missing := [tool for tool in ("make", "perl", "c++") if not shutil.which(tool)]:
        raise SystemExit(f"building Embergrid takes make, Perl and a C++ compiler; not on the PATH: {missing}")
    command = ["cargo", "build", "--release", "--locked", "--features", FEATURES, "--bin", "embergrid"]
    command += ["--message-format", "json-render-diagnostics"]
    messages = subprocess.check_output(command, cwd=HERE.parent).splitlines()
    return next(path for message in messages if (path := json.loads(message).get("executable")))


@contextmanager
def staged_binary():
    (DATA / "scripts").mkdir(parents=True, exist_ok=True)
    try:
        shutil.copy(binary(), DATA / "scripts" / "embergrid")
        yield
    finally:
        shutil.rmtree(DATA)


prepare_metadata_for_build_wheel = maturin.prepare_metadata_for_build_wheel
build_wheel = staged_binary()(maturin.build_wheel)
build_editable = staged_binary()(maturin.build_editable)
