"""Embergrid: an in-memory data grid that scores.

Example::

    grid = embergrid.local()  # or embergrid.connect("127.0.0.1:7700")
    grid.deploy("fraud", model, sample=X.head(100), alias="champion")
    payments = grid.score_on_write("payments", key="payment_id", model="fraud@champion", sample=frame.head(100))
    payments.put(17, {"card": "c-17", "amount": 120.0}).scores["fraud"]
"""

from importlib.metadata import version as _version

from ._async_grid import AsyncGrid, connect_async
from ._async_map import AsyncMap
from ._binding import AsyncBinding, Binding
from ._comparison import Comparison, Quality
from ._directories import Exported
from ._explanation import Explanation, RowExplanation
from ._grid import Grid, connect, local
from ._map import Map
from ._results import (
    Applied,
    Defined,
    Deployed,
    Erasure,
    Event,
    Invoked,
    Job,
    Put,
    Removed,
    Rows,
    StoredRow,
    StoredValue,
    Updated,
    Verification,
)
from ._sql import AsyncQuery, Query
from ._subscription import AsyncSubscription, Subscription
from .errors import (
    BatchError,
    ConflictError,
    DeadlineError,
    DeniedError,
    Error,
    ExportError,
    InvalidError,
    JobError,
    LateRowsError,
    NotFoundError,
    OutdatedError,
    OverloadedError,
    PutAllError,
    UnauthenticatedError,
    UnavailableError,
    UpdateAllError,
)

__version__ = _version("embergrid")
__all__ = [
    "Applied",
    "AsyncBinding",
    "AsyncGrid",
    "AsyncMap",
    "AsyncQuery",
    "AsyncSubscription",
    "BatchError",
    "Binding",
    "Comparison",
    "Quality",
    "ConflictError",
    "DeadlineError",
    "Defined",
    "DeniedError",
    "Deployed",
    "Erasure",
    "Error",
    "Event",
    "Explanation",
    "Exported",
    "ExportError",
    "Grid",
    "InvalidError",
    "Invoked",
    "Job",
    "JobError",
    "LateRowsError",
    "Map",
    "NotFoundError",
    "OutdatedError",
    "OverloadedError",
    "Put",
    "PutAllError",
    "Query",
    "Removed",
    "RowExplanation",
    "Rows",
    "StoredRow",
    "StoredValue",
    "Subscription",
    "UnauthenticatedError",
    "UnavailableError",
    "UpdateAllError",
    "Updated",
    "Verification",
    "connect",
    "connect_async",
    "local",
]
