"""Columns that a model reads and the map then discards."""

import pytest

import embergrid
from embergrid import Key

pytestmark = pytest.mark.filterwarnings("error:altered the")


def test_an_unstored_column_is_scored_and_discarded(grid, name, bind, frame, model):
    rows = frame.dropna().head(5)
    payments = bind(frame, unstored="country", deadline=None)
    assert grid.get("binding", f"{name}-risk")["spec"]["deadline_ms"] >= 10_000

    payments.put_all(rows)
    stored = [payments.get(key) for key in rows.id]
    assert [row["country"] for row in stored] == [None] * len(rows)
    expected = model.predict_proba(rows[["amount", "country"]])[:, 1]
    assert [row["risk"] for row in stored] == pytest.approx(expected, abs=1e-5)

    for unstored in [["country"], ()]:
        assert bind(frame, unstored=unstored, deadline=None).defined.outcome == "unchanged"


def test_create_map_declares_one_and_no_job_is_advised_for_its_rows(grid, name, bind, frame):
    payments = grid.create_map(name, key=Key("id", "i64"), sample=frame, unstored=["country"])
    payments.put(1, {"amount": 1.0})
    with pytest.warns(UserWarning, match="put them again$"):
        bind(frame, deadline=None)
    assert grid.get("binding", f"{name}-risk")["spec"]["deadline_ms"] >= 10_000


def test_a_column_with_values_cannot_become_unstored(bind, frame):
    with pytest.raises(embergrid.InvalidError, match="`unstored` names `photo`, which is not a column"):
        bind(frame, unstored="photo")
    bind(frame).put_all(frame[:1])
    with pytest.raises(embergrid.ConflictError, match="`country` is stored"):
        bind(frame, unstored="country")
