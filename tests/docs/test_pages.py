"""Runs the commands of the README, "Get started", the guides and the reference, and compares their outputs with the page.

    pytest tests/docs [-k PAGE]                    it needs a build with `--features full`, and the programs of `docs` in .ci/run
    UPDATE_EXPECT=1 pytest tests/docs [-k PAGE]    writes the outputs that differ into the pages
"""

import contextlib
import os
import time

import pytest
from harness import PATIENCE_S, ROOT
from output import is_same
from page import Command, File, read_steps
from workspace import Workspace

#: tests/feast runs this one, because it needs Feast and the Python package.
FEAST_GUIDE = ROOT / "src/docs/guides/feast.md"
#: tests/networks runs these, because they need PyTorch or TensorFlow.
NETWORK_GUIDES = [ROOT / f"src/docs/guides/{name}.md" for name in ("texts", "images", "sensors")]
#: src/burn/tests runs this one, because it builds burn.
BURN_GUIDE = ROOT / "src/docs/guides/burn.md"
#: python/tests runs these, because they need the Python package.
PYTHON_PAGES = [
    ROOT / f"src/docs/{name}.md"
    for name in ("start/python", "guides/python-definitions", "guides/recommender", "guides/testing")
]
#: docker/test runs the first of these. The second shows single commands from `--help`, which need a context.
NOT_RUN_HERE = [ROOT / f"src/docs/reference/{name}.md" for name in ("containers", "commands")]
ALL_PAGES = {path for part in ("start", "guides", "reference") for path in ROOT.glob(f"src/docs/{part}/*.md")}
PAGES = [ROOT / "README.md", *sorted(ALL_PAGES - {FEAST_GUIDE, BURN_GUIDE, *PYTHON_PAGES, *NETWORK_GUIDES, *NOT_RUN_HERE})]
#: The pages that a new user reads first.
SMOKE_PAGES = ["README", "start/first-row", "start/first-score", "start/tutorial", "guides/rolling-features"]
IS_UPDATE = os.environ.get("UPDATE_EXPECT") == "1"
#: An update cannot know the right output of a command with `eventually`, so it takes the one after this time.
SETTLE_S = 10


def differing_output(workspace, command, page):
    """Runs a command. Returns its output if the page shows another."""
    deadline = time.monotonic() + (SETTLE_S if IS_UPDATE else PATIENCE_S)
    while True:
        has_failed, printed = workspace.run(command.text)
        is_status_right = has_failed == ("fails" in command.options)
        if is_status_right and (not command.output or is_same(page[command.output], printed)):
            return None
        if "eventually" not in command.options or time.monotonic() > deadline:
            assert is_status_right, f"line {command.line} has {'' if has_failed else 'not '}failed:\n{command.text}{printed}"
            return printed
        time.sleep(0.3)


def has_commands(path):
    return any(isinstance(step, Command) for step in read_steps(path.read_text()))


def case_of(path):
    name = path.relative_to(ROOT).with_suffix("").as_posix().removeprefix("src/docs/")
    return pytest.param(path, id=name, marks=[pytest.mark.smoke] if name in SMOKE_PAGES else [])


@pytest.mark.parametrize("path", [case_of(path) for path in PAGES if has_commands(path)])
def test_page(path, tmp_path):
    page, updates = path.read_text(), []
    steps = read_steps(page)
    with contextlib.ExitStack() as stack:
        workspace = Workspace(tmp_path, [step.text for step in steps if isinstance(step, Command)], stack)
        for step in steps:
            if isinstance(step, File):
                workspace.save(step.name, step.text)
            elif step.text and "terminal" in step.options:
                workspace.start_in_other_terminal(step.text)
            elif printed := differing_output(workspace, step, page):
                assert IS_UPDATE, f"line {step.line}:\n{step.text}prints:\n{printed}and the page shows:\n{page[step.output]}"
                updates.append((step.output, printed))
    for place, printed in reversed(updates):
        page = page[: place.start] + printed + page[place.stop :]
    if updates:
        path.write_text(page)


def test_only_volatile_differences_are_ignored():
    assert is_same("3 rows in 0.2 s\na  0.912345", "3 rows in 14 ms\na 0.9123451")
    for printed in "4 rows in 0.2 s\na 0.912345", "3 rows in 0.2 s\na 0.92", "a 0.912345\n3 rows in 0.2 s", "3 rows in 0.2 s":
        assert not is_same("3 rows in 0.2 s\na 0.912345", printed)
    assert is_same("1: version 4", "1: version 9") and not is_same("`risk@live`, version 1", "`risk@live`, version 2")
    assert not is_same("3.7033616643362963", "3.1033616643362963")


def test_the_guides_of_long_steps_are_well_formed():
    for path in FEAST_GUIDE, BURN_GUIDE, *NETWORK_GUIDES:
        assert read_steps(path.read_text())
