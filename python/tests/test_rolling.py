"""A model is trained on rolling features and served with them; Python, HTTP and the command read the same values."""

import json
import os
import subprocess
from dataclasses import replace

import pandas as pd
import pytest
import requests
import xgboost
from sklearn.linear_model import LogisticRegression

import embergrid
from embergrid import Column, Computed, Count, Key, MapSpec, Rolling, Score

NOW = pd.Timestamp.now("UTC").floor("s")


def create(grid, name):
    return grid.create_map(
        name,
        key=Key("id", "i64", affinity="who"),
        columns=[Column("who", "str"), Column("time", "timestamp")],
        scores=[Score("risk", "f64")],
        rolling=Rolling("who", time="time", features=[Count("n", over="1d")]),
    )


@pytest.fixture
def logins(grid, name):
    """Ten logins of each of two users, and the model that was trained on them."""
    logins = create(grid, name)
    logins.put_all(pd.DataFrame({"id": range(20), "who": ["ada", "bob"] * 10, "time": NOW}))
    rows = logins.query().to_pandas().sort_values("id")
    assert list(rows["n"]) == [key // 2 for key in range(20)]
    model = LogisticRegression().fit(rows[["n"]], rows["n"] > 6)
    grid.deploy(name, model, sample=rows[["n"]])
    grid.score_on_write(name, key="id", model=name, sample=rows, score="risk", deadline=60)
    return logins, pytest.approx(model.predict_proba(pd.DataFrame({"n": [10]}))[0, 1], abs=1e-5)


@pytest.mark.smoke
@pytest.mark.filterwarnings("ignore:20 stored rows lack the score")
def test_every_client_reads_features_and_tries_a_row(logins, grid, address, name, tmp_path):
    def command(*arguments):
        binary = [os.environ["EMBERGRID_BINARY"], "--json", "--addr", address]
        return json.loads(subprocess.check_output([*binary, "map", *arguments]))

    logins, risk = logins
    url, row = f"http://{address}/v1/maps/{name}", {"who": "ada", "time": NOW.isoformat()}
    for tried in [
        logins.predict(20, {"who": "ada", "time": NOW}),
        requests.post(f"{url}/rows/20/predict", json=row).json()["row"],
        command("put", name, "20", json.dumps(row), "--dry-run")["row"],
    ]:
        assert (tried["n"], tried["risk"]) == (10, risk)
    assert logins.put(20, {"who": "ada", "time": NOW}).scores["risk"] == risk
    assert requests.post(f"{url}/rows/21", json=row).ok
    assert requests.post(f"{url}/rows", json=[{"id": 22, **row}]).status_code == 200

    assert logins.get_features("ada") == {"n": 13}
    assert requests.get(f"{url}/features/ada").json()["features"] == {"n": 13}
    assert command("features", name, "ada")["features"] == {"n": 13}
    after = NOW + pd.Timedelta(seconds=1)
    assert logins.get_features("ada", at=after) == {"n": 13}
    assert requests.get(f"{url}/features/ada", params={"at": after.isoformat()}).json()["features"] == {"n": 13}
    assert requests.get(f"{url}/features/ada", params={"at": NOW.isoformat()}).status_code == 400
    assert logins.get(22, affinity="ada")["n"] == 12
    with pytest.raises(embergrid.InvalidError, match="lacks its affinity"):
        logins.get(22)

    command("export", name, tmp_path / "logins.csv")
    grid.drop_map(name)
    logins = create(grid, name)
    command("load", name, tmp_path / "logins.csv")
    assert list(logins.query("who = 'ada'").to_pandas().sort_values("id")["n"]) == list(range(13))


def test_a_frame_is_stored_by_time_and_answered_in_its_own_order(logins):
    logins, _ = logins
    times = [NOW - pd.Timedelta(minutes=10 * (40 - key // 2)) for key in range(40)]
    frame = pd.DataFrame({"id": range(100, 140), "who": "eve", "time": times}).sample(frac=1, random_state=1)
    scores = logins.put_all(frame)
    stored = logins.query("who = 'eve'").to_pandas().set_index("id").loc[frame["id"]]
    assert list(stored["n"]) == list(frame["id"] - 100)
    assert list(scores["risk"]) == list(stored["risk"])

    old = pd.DataFrame({"id": [200, 201], "who": ["ann", "eve"], "time": NOW - pd.Timedelta(days=2)})
    with pytest.raises(embergrid.LateRowsError, match="1 of 2 rows") as raised:
        logins.put_all(old)
    assert raised.value.late == [1]
    logins.put_all(old.assign(id=[202, 203]), allow_late=True)
    assert logins.get(203, affinity="eve")["n"] is None


def test_a_put_says_that_its_row_is_too_late(grid, name):
    logins = create(grid, name)
    assert logins.put(1, {"who": "ada", "time": NOW}).too_late is False
    assert logins.put(2, {"who": "ada", "time": NOW - pd.Timedelta(days=2)}).too_late is True


def test_entities_are_forgotten_by_name_or_when_they_are_idle(grid, name):
    logins = create(grid, name)
    for key, (who, hours) in enumerate([("ann", 0), ("bob", 0), ("eve", 2)]):
        logins.put(key, {"who": who, "time": NOW - pd.Timedelta(hours=hours)})
    assert (logins.forget("ann"), logins.forget("ann"), logins.forget_idle(3600)) == (True, False, 1)
    assert [logins.get_features(who)["n"] for who in ["ann", "bob", "eve"]] == [0, 1, 0]


def test_score_on_write_adds_columns_and_keeps_the_rolling_features(grid, name):
    create(grid, name)
    model = LogisticRegression().fit(pd.DataFrame({"n": range(4)}), [0, 0, 1, 1])
    grid.deploy(name, model, sample=pd.DataFrame({"n": range(4)}))
    rows = pd.DataFrame({"id": range(3), "who": "ada", "time": NOW, "device": "phone"})
    for _ in range(2):
        logins = grid.score_on_write(name, key="id", model=name, sample=rows, deadline=60)
    scores = logins.put_all(rows)
    assert list(scores[name]) == pytest.approx(model.predict_proba(pd.DataFrame({"n": range(3)}))[:, 1], abs=1e-5)
    assert logins.get(2, affinity="ada")["device"] == "phone"


def test_python_and_http_say_when_they_alter_a_map(grid, address, name):
    schema = {
        "key": Key("id", "i64", affinity="who"),
        "columns": [Column("who", "str"), Column("time", "timestamp")],
    }
    rolling = Rolling("who", time="time", features=[Count("n", over="30d")])
    for outcome in ["created", "unchanged"]:
        assert grid.create_map(name, **schema, rolling=rolling).defined == embergrid.Defined(outcome, [])
    with pytest.warns(UserWarning, match="`keep` is 1000, was 64"):
        assert grid.create_map(name, **schema, rolling=replace(rolling, keep=1000)).defined.outcome == "changed"

    url = f"http://{address}/v1/maps/{name}"
    stored = grid.get("map", name)["spec"]
    answer = requests.put(url, json=stored | {"ttl": "1d"}).json()
    spec = answer["resource"]["spec"]
    assert (answer["outcome"], spec["rolling"]["keep"], spec["ttl"]) == ("changed", 1000, "1d")
    assert answer["changes"] == ["`ttl` is 1d, was none: stored rows get it only when they are put again"]
    texts = [{"name": f"first_{at}", "agg": "first", "of": "who", "over": "1d"} for at in range(2)]
    stored["rolling"] |= {"keep": 100_000, "features": texts}
    assert "`keep`" in requests.put(url, json=stored).text


def test_a_dry_run_works_after_another_client_has_added_a_column(grid, address, name):
    key, columns = Key("id", "i64"), [Column("a", "i64")]
    opened = grid.create_map(name, key=key, columns=columns)
    assert opened.predict(1, {"a": 1})["a"] == 1
    columns.append(Column("b", "i64", nullable=True))
    with embergrid.connect(address, timeout=120) as other:
        other.apply(MapSpec(name, key=key, columns=columns))
    assert opened.predict(1, {"a": 1})["b"] is None


def test_put_all_warns_of_rows_that_keep_their_features(grid, name):
    logins = create(grid, name)
    rows = [{"id": at, "who": "ada", "time": NOW} for at in range(3)]
    logins.put_all(rows[:2])
    with pytest.warns(UserWarning, match="2 rows existed"):
        logins.put_all(rows)


def test_a_ratio_over_an_empty_window_is_scored_as_in_training(grid, name):
    rows = pd.DataFrame({"rate": [float("nan"), 0.0, 1.0] * 20})
    model = xgboost.XGBRegressor(n_estimators=3).fit(rows, rows.rate.fillna(5))
    grid.deploy(name, model, sample=rows)
    sample = pd.DataFrame({"id": [1], "fails": [0.0], "tries": [0]})
    computed = [Computed("rate", "fails / tries")]
    grid.create_map(name, key=Key("id", "i64"), sample=sample, computed=computed)
    logins = grid.score_on_write(name, key="id", model=f"{name}@1", sample=sample, score="risk", deadline=60)
    assert logins.put(1, {"fails": 0.0, "tries": 0}).scores["risk"] == pytest.approx(model.predict(rows)[0])
