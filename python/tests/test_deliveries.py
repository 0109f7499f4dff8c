"""The notebook `deliveries.ipynb`: it is typed, needs nothing but the package's classes, and does what it says."""

import subprocess
import sys
from contextlib import ExitStack, chdir
from pathlib import Path

import pytest
from examples import assert_close
from sklearn.metrics import mean_absolute_error
from test_process import notebook_code
from three_nodes import Cluster

import embergrid

CODE = notebook_code("deliveries.ipynb")


@pytest.fixture(scope="module")
def notebook(tmp_path_factory):
    """The notebook's variables after its last cell. Its node runs until the last test of this file."""
    names = {}
    with chdir(tmp_path_factory.mktemp("notebook")):
        exec(CODE, names)
        names["directory"] = names["exported"].directory.absolute()
    with names["grid"]:
        yield names


def test_the_corrected_feature_equals_that_of_pandas(notebook):
    assert list(notebook["rows"]["queue"]) == list(notebook["queue"])


def test_the_backtest_compares_the_rows_that_no_model_was_trained_on(notebook):
    recent = notebook["rows"].drop(notebook["past"].index)
    assert notebook["backtest"].compared == len(recent)

    mae = notebook["backtest"].quality.metrics.loc["mae"]
    for side, name in ("baseline", "simple"), ("candidate", "better"):
        predicted = notebook[name].predict(recent[notebook[name].feature_name_])
        assert mae[side] == pytest.approx(mean_absolute_error(recent["minutes"], predicted), rel=1e-5)
    assert mae["low"] < mae["difference"] < mae["high"] < 0


def test_new_orders_get_the_better_estimate_and_the_rule(notebook):
    served = notebook["served"]
    assert list(served["queue"]) == [0, 1, 2, 3, 4]
    inputs = served.assign(km=5.0, is_raining=0.0)[["km", "queue", "is_raining"]]
    assert_close(served["eta"], notebook["better"].predict(inputs))
    assert list(served["notice"]) == ["none", "none", "none", "warn", "warn"]


def test_its_directory_makes_three_nodes_serve_the_same(notebook, tmp_path):
    with ExitStack() as stack:
        cluster = Cluster(stack, tmp_path)
        production = stack.enter_context(embergrid.connect(",".join(cluster.addresses), timeout=120))
        assert {each.outcome for each in production.apply(notebook["directory"])} == {"created"}
        assert {each.outcome for each in production.apply(notebook["directory"])} == {"unchanged"}

        deliveries = production.map("deliveries")
        puts = [deliveries.put(number, notebook["order"]) for number in range(5)]
        assert [put.scores for put in puts] == [put.scores for put in notebook["puts"]]


def test_it_needs_no_shell_and_mypy_accepts_it(tmp_path):
    for forbidden in "grid.call", "subprocess", "\n!", "\n%", '"name":', "type: ignore":
        assert forbidden not in CODE

    # The second file shows that mypy sees the package's types, and does not accept everything.
    (tmp_path / "deliveries.py").write_text(CODE)
    (tmp_path / "mistake.py").write_text('import embergrid\nembergrid.Sum("spent", over="1h")\n')
    # pandas ships no type hints, and those of the other libraries take long to read.
    (tmp_path / "embergrid").symlink_to(Path(embergrid.__file__).parent)
    options = ["--strict", "--no-site-packages", "--ignore-missing-imports", "--follow-imports=silent"]
    command = [sys.executable, "-m", "mypy", *options, "--no-error-summary", "deliveries.py", "mistake.py"]
    errors = subprocess.run(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True).stdout
    assert errors == 'mistake.py:2: error: Missing named argument "of" for "Sum"  [call-arg]\n'
