"""What a notebook relies on: a look at a map, frames that libraries accept, and progress."""

import asyncio
import os
import re
import sys

import lightgbm
import pandas as pd
import pyarrow as pa
import pytest
from sklearn.compose import make_column_transformer
from sklearn.ensemble import HistGradientBoostingRegressor
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

import embergrid
from embergrid import Column, Computed, Count, Key, MapSpec, Rolling, _progress


def test_a_map_has_a_schema_a_head_and_a_length(grid, address, name, frame):
    rows = grid.create_map(name, key="id", sample=frame)
    assert rows and len(rows) == 0 and list(rows.head()) == ["id", "amount", "country"]
    rows.put_all(frame)
    assert (len(rows), len(rows.head()), len(rows.head(7))) == (200, 5, 7)

    grid.apply(MapSpec(name, key="id", sample=frame.assign(is_new=True)))
    assert rows.schema.field("is_new").type == pa.bool_()

    async def look():
        async with await embergrid.connect_async(address, timeout=120) as other:
            opened = await other.map(name)
            return await opened.schema(), len(await opened.head())

    assert asyncio.run(look()) == (rows.schema, 5)


def test_a_put_returns_the_features_of_an_event(grid, name):
    row = {"card": "c", "time": pd.Timestamp.now("UTC")}
    rolling = Rolling("card", time="time", features=[Count("n", over="1h")])
    rows = grid.create_map(name, key="id", sample=[row | {"id": 1}], rolling=rolling, computed=[Computed("m", "n + 1")])
    assert rows.put(1, row).features is None
    assert rows.put(2, row, features=True).features == {"n": 1, "m": 2}


def test_a_put_returns_the_computed_columns_of_a_state(grid, name):
    columns = [Column("x", "f32"), Column("is_bad", "bool", nullable=True, label=True)]
    rows = grid.create_map(name, key=Key("id", "i64"), columns=columns, computed=[Computed("twice", "2 * x")])
    for x in 1, 2:
        assert rows.put(1, {"x": x, "is_bad": True}, features=True).features == {"twice": 2 * x}


def test_nullable_columns_train_a_model_and_go_back_unchanged(grid, name):
    rows = [
        {"id": at, "x": at / 2, "flag": [True, None, False][at % 3], "count": [1, 2, None][at % 3]} for at in range(60)
    ]
    stored = grid.create_map(name, key="id", sample=rows)
    stored.put_all(rows)
    frame = stored.query().to_pandas()

    inputs = frame[["x", "flag", "count"]]
    target = frame["flag"].fillna(5)
    passed = make_column_transformer((StandardScaler(), ["x"]), remainder="passthrough")
    make_pipeline(passed, HistGradientBoostingRegressor(max_iter=2)).fit(inputs, target)
    model = lightgbm.LGBMRegressor(n_estimators=5, min_child_samples=5, n_jobs=1, verbose=-1).fit(inputs, target)

    grid.deploy(name, model, sample=inputs)
    scored = grid.score_on_write(f"{name}-copy", key="id", model=name, sample=rows, deadline=60)
    assert list(scored.put_all(frame)[name]) == pytest.approx(list(model.predict(inputs)), abs=1e-4)
    assert [scored.get(row["id"])["flag"] for row in rows[:3]] == [True, None, False]

    stored.put(1, frame.set_index("id").loc[0].to_dict())
    assert stored.get(1)["flag"] is True


@pytest.mark.parametrize(("value", "dtype"), [(2**53 - 1, "float64"), (2**53 + 1, "Int64"), (-(2**63), "Int64")])
def test_no_integer_is_rounded_beside_a_null(grid, name, value, dtype):
    rows = [{"id": 1, "n": value}, {"id": 2, "n": None}]
    grid.create_map(name, key="id", sample=rows).put_all(rows)
    column = grid.sql(f"SELECT n FROM {name} ORDER BY id").to_pandas()["n"]
    assert (column.dtype, int(column[0]), pd.isna(column[1])) == (dtype, value, True)


def test_progress_is_shown_only_on_a_terminal(payments, frame, monkeypatch, capsys):
    # Each line is drawn once, at the end of its call, however long that has taken.
    finish = _progress.Line.finish
    monkeypatch.setattr(_progress.Line, "finish", lambda line: (line.draw(), finish(line)))
    payments.put_all(frame)
    assert capsys.readouterr() == ("", "")

    screen, terminal = os.openpty()
    with open(terminal, "w") as stream, monkeypatch.context() as patch:
        patch.setattr(sys, "stderr", stream)
        payments.put_all(frame)
        payments.execute_where(None, "SET amount = 1")
        print("end", file=stream, flush=True)
        shown = ""
        while not shown.endswith("\n"):
            shown += os.read(screen, 4096).decode()
    os.close(screen)
    assert f"\rwriting to `{payments.name}`: 200 of 200 rows, " in shown
    assert re.search(rf"\rupdate of `{payments.name}`: job \d+, 200 of 200 rows, ", shown)
    assert shown.endswith(" \rend\r\n"), "the last line is erased"


def test_the_rows_of_one_map_are_a_sample_for_another(grid, name):
    row = {"id": 1, "card": "c", "time": pd.Timestamp.now("UTC")}
    rows = grid.create_map(name, key="id", sample=[row], rolling=Rolling("card", time="time"))
    rows.put_all([row])
    assert list(rows.head()) == ["id", "card", "time"]

    copy = embergrid.MapSpec(f"{name}-copy", key="id", sample=rows.query().to_pandas())
    assert [column.name for column in copy.columns] == ["card", "time"]
    assert repr(grid.apply(copy, dry_run=True)[0]).startswith(f"map {name}-copy: would be created")


def test_apply_takes_specs_and_paths_together(grid, name, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "cache.toml").write_text(f"[map.{name}-a]\nkind = 'plain'")
    applied = grid.apply(["~/cache.toml", embergrid.MapSpec(f"{name}-b", kind="plain")])
    assert [each.outcome for each in applied] == ["created", "created"]
