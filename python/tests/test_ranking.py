"""Ranking and search in a statement: `predict` against the libraries, lookups, and distances against numpy."""

from dataclasses import replace

import examples
import lightgbm
import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import LogisticRegression

import embergrid
from embergrid import Column, Count, Key, Rolling, UserSpec

KEY = Key("id", "i64")
FEATURES = ["price", "rating", "user_budget", "hour"]
BEST = (
    "SELECT id, predict('{}', 'prediction') AS s FROM goods WHERE id IN (:ids) AND stock > 0 ORDER BY s DESC LIMIT 10"
)
BUYER = {"user": ("buyers", "ann")}

random = np.random.default_rng(0)
GOODS = pd.DataFrame({"price": random.random(400), "rating": random.random(400), "stock": np.arange(400) % 4})
TRAINING = pd.DataFrame(random.random((1_000, 4)), columns=FEATURES)
INTEREST = TRAINING["rating"] - (TRAINING["price"] - TRAINING["user_budget"]).abs() + TRAINING["hour"] / 4
#: The model's input for each of the goods, for Ann at one hour.
INPUT = GOODS.assign(user_budget=0.25, hour=0.5)[FEATURES]
VECTORS = random.normal(size=(300, 19)).astype("f4")


def create_shop(grid):
    model = lightgbm.LGBMRegressor(n_estimators=30, verbose=-1, n_jobs=1).fit(TRAINING, INTEREST)
    grid.deploy("ranker", model, sample=TRAINING.head(20), alias="champion")
    grid.create_map("goods", key=KEY, sample=GOODS).put_all(GOODS.rename_axis("id"))
    buyers = grid.create_map("buyers", key=Key("name", "str"), columns=[Column("budget", "f64")])
    buyers.put("ann", {"budget": 0.25})
    return model


@pytest.fixture(scope="module")
def ranker(grid):
    return create_shop(grid)


@pytest.fixture(scope="module")
def notes(grid):
    notes = grid.create_map("notes", key=KEY, columns=[Column("v", "vector<f32,19>", nullable=True)])
    notes.put_all(pd.DataFrame({"v": [*VECTORS, np.zeros(19), None]}).rename_axis("id"))


@pytest.mark.smoke
def test_the_best_candidates_are_those_of_lightgbm(grid, ranker):
    candidates = np.arange(0, 450, 3)
    query = grid.sql(BEST.format("ranker@champion"), ids=candidates, hour=0.5, lookups=BUYER)
    assert query.models is None
    best = query.to_pandas()
    scores = pd.Series(ranker.predict(INPUT))[GOODS.index.isin(candidates) & (GOODS["stock"] > 0)]
    examples.assert_close(best["s"], scores.nlargest(10))
    examples.assert_close(best["s"], scores[best["id"]])
    assert query.models == ["ranker@1"]
    assert grid.sql(BEST.format("ranker"), ids=[], hour=0.5, lookups=BUYER).to_list() == []


def test_a_named_feature_is_an_expression(grid, ranker):
    call = "predict('ranker', 'prediction', price => price * :discount, user_budget => 0.25, hour => 0.5)"
    scores = grid.sql(f"SELECT {call} AS s FROM goods ORDER BY id", discount=0.5).to_pandas()["s"]
    examples.assert_close(scores, ranker.predict(INPUT.assign(price=INPUT["price"] / 2)))
    (alone,) = grid.sql("SELECT predict('ranker', 'prediction') AS s", INPUT.iloc[0].to_dict())
    examples.assert_close(alone["s"], ranker.predict(INPUT)[0])


def test_the_outputs_of_a_classifier_are_those_of_scikit_learn(grid, ranker, name):
    model = LogisticRegression().fit(TRAINING, pd.qcut(INTEREST, 3, labels=["a", "b", "c"]).astype(str))
    grid.deploy(name, model, sample=TRAINING.head(20))
    outputs = {"one": "probabilities.b", "every": "probabilities"}
    calls = ", ".join(f"predict('{name}', '{output}') AS {column}" for column, output in outputs.items())
    rows = grid.sql(f"SELECT {calls} FROM goods ORDER BY id", hour=0.5, lookups=BUYER).to_pandas()
    examples.assert_close(rows["one"], model.predict_proba(INPUT)[:, 1])
    examples.assert_close(np.stack(rows["every"]), model.predict_proba(INPUT))


def test_a_lookup_reads_the_current_row_also_by_affinity(grid, name):
    columns = [Column("card", "str"), Column("amount", "f64")]
    payments = grid.create_map(name, key=replace(KEY, affinity="card"), columns=columns)
    query = grid.sql("SELECT :it_amount AS amount", lookups={"it": (name, (7, "ann"))})
    with pytest.raises(embergrid.NotFoundError, match="lookup `it`"):
        query.to_list()
    for amount in 1.5, 2.5:
        payments.put(7, {"card": "ann", "amount": amount})
        assert query.to_list() == [{"amount": amount}]
    for malformed in name, (name,), (name, 1.5), (7, name):
        with pytest.raises(embergrid.InvalidError, match="lookup `it`"):
            grid.sql("SELECT 1", lookups={"it": malformed})


def test_a_statement_joins_windows_and_looks_them_up(grid, name):
    columns = [Column("item", "i64"), Column("time", "timestamp")]
    rolling = Rolling("item", time="time", features=[Count("views", over="1h")])
    clicks = grid.create_map(name, key=KEY, columns=columns, rolling=rolling)
    clicks.put_all(pd.DataFrame({"id": range(3), "item": [7, 7, 8], "time": pd.Timestamp.now("UTC")}))
    items = grid.create_map(f"{name}-items", key=KEY, columns=[Column("price", "f64")])
    items.put_all([{"id": item, "price": 1.0} for item in (7, 8, 9)])

    rarer = f"""SELECT id, views FROM "{items.name}" JOIN windows('{name}.item') WHERE views < :it_views ORDER BY id"""
    rows = grid.sql(rarer, lookups={"it": (f"{name}.item", 7)}).to_list()
    assert rows == [{"id": 8, "views": 1}, {"id": 9, "views": 0}]


@pytest.mark.parametrize(
    ("function", "expected"),
    [
        ("dot", lambda rows, to: rows @ to),
        ("l2_distance", lambda rows, to: np.linalg.norm(rows - to, axis=1)),
        ("cosine_distance", lambda rows, to: 1 - rows @ to / np.linalg.norm(rows, axis=1) / np.linalg.norm(to)),
    ],
)
def test_distances_are_those_of_numpy(grid, notes, function, expected):
    distances = expected(VECTORS.astype("f8"), VECTORS[17].astype("f8"))
    statement = f"SELECT id, {function}(v, :it_v) AS d FROM notes WHERE id < 300 ORDER BY d LIMIT 10"
    for given in {"it_v": VECTORS[17]}, {"it_v": VECTORS[17].tolist()}, {"lookups": {"it": ("notes", 17)}}:
        nearest = grid.sql(statement, **given).to_pandas()
        assert list(nearest["id"]) == list(np.argsort(distances)[:10])
        examples.assert_close(nearest["d"], np.sort(distances)[:10])


def test_rows_without_a_cosine_come_last(grid, notes):
    rows = grid.sql("SELECT id, cosine_distance(v, :to) AS d FROM notes ORDER BY d, id", to=VECTORS[0]).to_list()
    assert rows[-2:] == [{"id": 300, "d": None}, {"id": 301, "d": None}]


def test_a_vector_of_another_length_is_rejected(grid, notes):
    with pytest.raises(embergrid.InvalidError, match="19 and 3"):
        grid.sql("SELECT id FROM notes ORDER BY l2_distance(v, :to) LIMIT 1", to=np.ones(3, "f4")).to_list()


def test_a_missing_model_or_feature_and_an_ambiguous_one_are_rejected(grid, ranker):
    for model, values, error, message in [
        ("rankr", {"hour": 0.5}, embergrid.NotFoundError, "rankr"),
        ("ranker@gone", {"hour": 0.5}, embergrid.NotFoundError, "gone"),
        ("ranker", {}, embergrid.InvalidError, "hour"),
        ("ranker", {"hour": 0.5, "price": 1}, embergrid.InvalidError, "price"),
    ]:
        with pytest.raises(error, match=message):
            grid.sql(BEST.format(model), values, ids=[1], lookups=BUYER).to_list()


def test_a_ranking_needs_grants_on_its_model_and_on_both_maps(own_address):
    needed = {"model": "predict:ranker", "candidates": "read:goods", "lookup": "read:buyers"}
    users = {f"no-{lacking}": [grant for of, grant in needed.items() if of != lacking] for lacking in needed}
    users |= {"admin": ["all"], "shop": [*needed.values()]}
    with embergrid.connect(own_address, timeout=120) as grid:
        create_shop(grid)
        applied = grid.apply([UserSpec(user, grants=grants) for user, grants in users.items()])
    tokens = {each.resource["name"]: each.token for each in applied}

    def rank(user):
        with embergrid.connect(own_address, token=tokens[user], timeout=120) as grid:
            return grid.sql(BEST.format("ranker"), ids=[1], hour=0.5, lookups=BUYER).to_list()

    assert len(rank("shop")) == 1
    for lacking, grant in needed.items():
        with pytest.raises(embergrid.DeniedError, match=grant.partition(":")[2]):
            rank(f"no-{lacking}")


def test_a_ranking_that_would_run_for_minutes_is_rejected(grid, ranker, name):
    many = pd.DataFrame({"price": np.zeros(50_000)})
    grid.create_map(name, key=KEY, sample=many).put_all(many.rename_axis("id"))
    # Each row hashes 490 kB twice, which takes milliseconds on any machine.
    slow = "length(md5(replace(:text, 'a', :text) || id))"
    statement = f"SELECT predict('ranker', 'prediction', rating => {slow}, hour => {slow}) AS s FROM {name} "
    for clause in "ORDER BY s LIMIT 10", "OFFSET 49999":
        with pytest.raises(embergrid.InvalidError, match=r"predict would take about \d+ s .*narrow WHERE"):
            grid.sql(statement + clause, text="a" * 700, user_budget=1).to_list()
