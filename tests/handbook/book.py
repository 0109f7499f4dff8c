"""The data, the split and the model of chapter 3 of the Fraud Detection Handbook."""

import pickle
from pathlib import Path

import numpy as np
import pandas as pd
from sklearn.ensemble import RandomForestClassifier
from sklearn.metrics import average_precision_score
from sklearn.pipeline import Pipeline, make_pipeline
from sklearn.preprocessing import StandardScaler

DAY = pd.Timedelta(days=1)
WEEK = 7 * DAY
LABEL_DELAY = WEEK
#: The longest window of an input: 30 days that end one label delay before the payment.
LONGEST_WINDOW = 30 * DAY + LABEL_DELAY

FIRST_DAY = pd.Timestamp("2018-04-01", tz="UTC")
TRAINING = pd.Timestamp("2018-07-25", tz="UTC")
TEST = TRAINING + WEEK + LABEL_DELAY
END = TEST + WEEK


def _windows(entity: str, published: str, statistics: dict[str, str]) -> dict[str, str]:
    return {
        f"{published}_{theirs}_{days}DAY_WINDOW": f"{entity}_{ours}_{days}d"
        for days in (1, 7, 30)
        for theirs, ours in statistics.items()
    }


#: The published columns with their names in the map. The inputs are in the book's order, on which its forest depends.
_INPUTS = (
    {"TX_AMOUNT": "amount", "TX_DURING_WEEKEND": "weekend", "TX_DURING_NIGHT": "night"}
    | _windows("customer", "CUSTOMER_ID", {"NB_TX": "count", "AVG_AMOUNT": "mean"})
    | _windows("terminal", "TERMINAL_ID", {"NB_TX": "count", "RISK": "risk"})
)
_OTHERS = {
    "TRANSACTION_ID": "id",
    "CUSTOMER_ID": "customer",
    "TERMINAL_ID": "terminal",
    "TX_DATETIME": "paid_at",
    "TX_FRAUD": "is_fraud",
}
INPUTS = list(_INPUTS.values())


class _Inert:
    """Stands in for a class or function of pandas: it keeps its arguments and its state, and runs nothing."""

    def __init__(self, *arguments):
        self.arguments = arguments

    def __setstate__(self, state):
        self.state = state


class _ArrayUnpickler(pickle.Unpickler):
    """Builds only arrays. A pickle can name any function, and these are of a pandas that no longer reads them."""

    ALLOWED = {
        ("numpy.core.multiarray", "_reconstruct"): np.empty(0).__reduce__()[0],
        ("numpy", "ndarray"): np.ndarray,
        ("numpy", "dtype"): np.dtype,
        ("builtins", "slice"): slice,
    }

    def find_class(self, module, name):
        if module.startswith("pandas."):
            return _Inert
        if (module, name) not in self.ALLOWED:
            raise pickle.UnpicklingError(f"expected only arrays, got {module}.{name}")
        return self.ALLOWED[module, name]


def _read_day(path: Path) -> pd.DataFrame:
    with path.open("rb") as file:
        manager = _ArrayUnpickler(file).load().state["_data"].state[3]["0.14.1"]
    names = manager["axes"][0].arguments[1]["data"]
    columns = {}
    for block in manager["blocks"]:
        columns.update(zip(names[block["mgr_locs"]], block["values"], strict=True))
    return pd.DataFrame({ours: columns[theirs] for theirs, ours in (_OTHERS | _INPUTS).items()})


def read(directory: Path, start: pd.Timestamp) -> pd.DataFrame:
    """The payments from `start` to the end of the test week, with the published inputs, indexed and sorted by id."""
    days = pd.date_range(start, END - DAY)
    payments = pd.concat(_read_day(directory / f"{day:%Y-%m-%d}.pkl") for day in days)
    payments["paid_at"] = payments.paid_at.dt.tz_localize("UTC")
    types = {"id": "int64", "customer": "int64", "terminal": "int64", "is_fraud": "bool"}
    return payments.astype(types).set_index("id").sort_index()


def between(payments: pd.DataFrame, start: pd.Timestamp, end: pd.Timestamp) -> pd.DataFrame:
    """The payments from `start` up to, but not including, `end`."""
    return payments[(payments.paid_at >= start) & (payments.paid_at < end)]


def test_set(payments: pd.DataFrame) -> pd.DataFrame:
    """The test week without the cards that are known to be compromised on the day of the payment."""
    days = []
    for day in pd.date_range(TEST, END - DAY):
        known = between(payments, TRAINING, day - LABEL_DELAY)
        today = between(payments, day, day + DAY)
        days.append(today[~today.customer.isin(known.customer[known.is_fraud])])
    return pd.concat(days)


def train(inputs: pd.DataFrame, is_fraud: pd.Series) -> Pipeline:
    """The book's random forest, behind its scaler."""
    return make_pipeline(StandardScaler(), RandomForestClassifier(random_state=0, n_jobs=-1)).fit(inputs, is_fraud)


def average_precision(payments: pd.DataFrame, scores: pd.Series) -> float:
    """The average precision on the test set of scores that are indexed by id. The book has 0.658."""
    tested = test_set(payments)
    return float(average_precision_score(tested.is_fraud, scores.loc[tested.index]))
