"""Lookups and models read Feast's features."""

import numpy as np
import pandas as pd
import pytest
import test_pages
from feast.types import Float64, Int64, String
from repository import NOON, define, frame
from sklearn.linear_model import LinearRegression

import embergrid
from embergrid import Context, Key, Lookup


def deploy_sum(grid, name, features):
    sample = pd.DataFrame(np.random.default_rng(1).random((20, len(features))), columns=features)
    grid.deploy(name, LinearRegression().fit(sample, sample.sum(axis=1)), sample=sample)
    return sample.assign(id=1)


def test_a_model_reads_features_through_lookups(store, grid):
    store.apply(define({"usual": Float64}, {"card": String}))
    store.apply(define({"spent": Float64}, {"shop": Int64, "card": String}, name="pairs"))
    store.push("stats", frame(card=["ann"], usual=20.0))
    store.push("pairs", frame(card=["ann"], shop=7, spent=3.0))
    lookups = [
        Lookup("own", map="feast_shop__stats", key="card", columns=["usual", "_event_time"]),
        Lookup("pair", map="feast_shop__pairs", key="card || '|' || CAST(shop AS TEXT)", columns=["spent"]),
    ]
    row, context = {"card": "ann", "shop": 7}, Context(lookups=lookups, deadline="60s")
    grid.create_map("payments", key=Key("id", "i64"), sample=[row], context=context)
    sample = deploy_sum(grid, "risk", ["own_usual", "pair_spent"])
    payments = grid.score_on_write("payments", key="id", model="risk", sample=sample, deadline=60)
    assert payments.put(1, row).scores["risk"] == pytest.approx(23)
    assert payments.get(1)["own__event_time"] == NOON
    with pytest.raises(embergrid.ConflictError, match="payments"):
        store.teardown()


@pytest.mark.filterwarnings("ignore:.* lack the score")
def test_a_model_that_is_bound_to_a_view_scores_each_push(store, grid):
    store.apply(define({"a": Float64, "b": Float64}))
    # The store opens the map before it gains the score.
    store.push("stats", frame(id=[2], a=0.0, b=0.0))
    sample = deploy_sum(grid, "total", ["a", "b"])
    scored = grid.score_on_write("feast_shop__stats", key="id", model="total", sample=sample, deadline=60)
    store.push("stats", frame(id=[1], a=1.0, b=2.0))
    assert scored.get(1)["total"] == pytest.approx(3)
    store.apply(define({"a": Float64, "b": Float64, "c": String}))
    store.push("stats", frame(id=[1], a=5.0, b=2.0, c="new"))
    assert scored.get(1)["total"] == pytest.approx(7)


def test_the_guide(tmp_path):
    test_pages.test_page(test_pages.FEAST_GUIDE, tmp_path)
