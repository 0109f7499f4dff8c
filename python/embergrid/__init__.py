"""The Python SDK of Embergrid, an in-memory data grid for real-time inference.

Start with `connect` or `local`, which return a `Grid`.

Example::

    grid = embergrid.local()  # or embergrid.connect("127.0.0.1:7700")
    grid.deploy("fraud", model, sample=X.head(100), alias="champion")
    payments = grid.score_on_write("payments", key="payment_id", model="fraud@champion", sample=frame.head(100))
    payments.put(17, {"card": "c-17", "amount": 120.0}).scores["fraud"]

Features, rules and connectors are defined with classes such as `MapSpec` and `BindingSpec`, which `Grid.apply` takes.
"""

from importlib.metadata import version as _version

from ._async_grid import AsyncGrid, connect_async
from ._async_map import AsyncMap
from ._binding import AsyncBinding, Binding
from ._comparison import Comparison, Quality
from ._definitions.bindings import BindingSpec, Decision, Reasons, Rollout, Rule
from ._definitions.cluster import BackupSpec, ModelSpec, ProcessorSpec, ProviderSpec, UserSpec
from ._definitions.connections import (
    ConnectionSpec,
    FilesConnection,
    KafkaConnection,
    MqttConnection,
    PostgresConnection,
    S3Connection,
    Sasl,
    SchemaRegistry,
    Secret,
)
from ._definitions.connectors import SinkSpec, SourceSpec
from ._definitions.features import (
    Count,
    Distinct,
    Feature,
    First,
    Last,
    Max,
    Mean,
    Min,
    Quantile,
    Sequence,
    Slope,
    Stddev,
    Sum,
    Unseen,
)
from ._definitions.maps import (
    Archive,
    Column,
    Computed,
    Context,
    Key,
    Latest,
    Lookup,
    MapSpec,
    Rolling,
    Score,
    Verify,
    Windows,
)
from ._definitions.spec import Spec, from_toml, to_toml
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
    Recalled,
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
    QueuedError,
    UnauthenticatedError,
    UnavailableError,
    UpdateAllError,
)

__version__ = _version("embergrid")
__all__ = [
    "Applied",
    "Archive",
    "AsyncBinding",
    "AsyncGrid",
    "AsyncMap",
    "AsyncQuery",
    "AsyncSubscription",
    "BackupSpec",
    "BatchError",
    "Binding",
    "BindingSpec",
    "Column",
    "Comparison",
    "Computed",
    "ConflictError",
    "ConnectionSpec",
    "Context",
    "Count",
    "DeadlineError",
    "Decision",
    "Defined",
    "DeniedError",
    "Deployed",
    "Distinct",
    "Erasure",
    "Error",
    "Event",
    "Explanation",
    "Exported",
    "ExportError",
    "Feature",
    "FilesConnection",
    "First",
    "Grid",
    "InvalidError",
    "Invoked",
    "Job",
    "JobError",
    "KafkaConnection",
    "Key",
    "Last",
    "LateRowsError",
    "Latest",
    "Lookup",
    "Map",
    "MapSpec",
    "Max",
    "Mean",
    "Min",
    "ModelSpec",
    "MqttConnection",
    "NotFoundError",
    "OutdatedError",
    "OverloadedError",
    "PostgresConnection",
    "ProcessorSpec",
    "ProviderSpec",
    "Put",
    "PutAllError",
    "Quality",
    "Quantile",
    "Query",
    "QueuedError",
    "Reasons",
    "Recalled",
    "Removed",
    "Rolling",
    "Rollout",
    "RowExplanation",
    "Rows",
    "Rule",
    "S3Connection",
    "Sasl",
    "SchemaRegistry",
    "Score",
    "Secret",
    "Sequence",
    "SinkSpec",
    "Slope",
    "SourceSpec",
    "Spec",
    "Stddev",
    "StoredRow",
    "StoredValue",
    "Subscription",
    "Sum",
    "UnauthenticatedError",
    "UnavailableError",
    "Unseen",
    "UpdateAllError",
    "Updated",
    "UserSpec",
    "Verification",
    "Verify",
    "Windows",
    "connect",
    "connect_async",
    "from_toml",
    "local",
    "to_toml",
]
