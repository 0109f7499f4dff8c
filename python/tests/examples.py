"""Data and models that several tests share."""

import numpy as np
import pandas as pd
from sklearn.compose import make_column_transformer
from sklearn.linear_model import LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import OneHotEncoder, StandardScaler

SMALL = {"amount": 1.0, "country": "DE"}
LARGE = {"amount": 900.0, "country": "FR"}


def payments(rows=200):
    random = np.random.RandomState(1)
    amount = random.exponential(100, rows).round(2)
    frame = pd.DataFrame({"id": range(rows), "amount": amount, "country": random.choice(["DE", "FR", "US"], rows)})
    return frame, amount + random.normal(0, 30, rows) > 180


def pipeline():
    columns = make_column_transformer((StandardScaler(), ["amount"]), (OneHotEncoder(), ["country"]))
    return make_pipeline(columns, LogisticRegression())


def customers(rows=400):
    """An untidy frame, and a number that depends on it. The first 50 rows have no nulls."""
    random = np.random.RandomState(2)
    frame = pd.DataFrame(
        {
            "age (years)": random.randint(18, 80, rows),
            "income €": random.lognormal(10, 1, rows).round(-2),
            "last seen": 1.7e9 + random.randint(0, 300, rows),
            "plan": random.choice(["free", "pro", "team", "nan"], rows, p=[0.5, 0.3, 0.18, 0.02]),
            "region": pd.Categorical(random.choice(["süd", "north", "東"], rows), ["süd", "north", "東"]),
            "tier": random.choice([10, 20, 30], rows),
            "active": random.rand(rows) < 0.5,
            "joined": pd.date_range("2024-01-01", periods=rows),
        }
    )
    for column in ("income €", "plan", "region"):
        frame[column] = frame[column].mask((random.rand(rows) < 0.15) & (frame.index >= 50))
    target = frame["age (years)"] / 30 + (frame["last seen"] - 1.7e9) / 200 + random.normal(0, 0.3, rows)
    for effect in (
        frame.plan == "pro",
        frame.plan.isna(),
        frame.region == "東",
        frame.tier == 20,
        frame.active,
        frame["income €"].isna(),
    ):
        target += effect
    return frame, target


def assert_close(given, expected):
    expected = np.asarray(expected, float)
    np.testing.assert_allclose(np.asarray(given, float).reshape(expected.shape), expected, rtol=1e-5, atol=1e-5)
