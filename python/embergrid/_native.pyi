from datetime import timedelta
from typing import Any, Generic, Literal, TypedDict, TypeVar

from ._results import StoredRow
from ._settings import Settings
from ._values import Key, Row, TimeUnit, Zone

_T = TypeVar("_T")
_Key = tuple[Key, Key | None]
InputColumn = tuple[str, bytes, bytes, bytes] | tuple[list[Any], Zone]

class OutputColumn(TypedDict):
    name: str
    kind: str
    nulls: bytes
    data: bytes
    offsets: bytes

class Keys(TypedDict):
    rows: int
    payloads: InputColumn
    affinities: InputColumn | None

class BindingInfo(TypedDict):
    name: str
    model: str
    model_version: int
    outputs: dict[str, str]

class MapInfo(TypedDict):
    key: str
    key_type: str
    affinity: str | None
    rolling: str | None
    ttl_ms: int | None
    max_idle_ms: int | None
    columns: list[dict[str, Any]]
    model_inputs: list[str]
    bindings: list[BindingInfo]

class OutputInfo(TypedDict):
    name: str
    kind: str
    is_classifier: bool
    labels: list[str]
    words: list[str]
    selectors: list[str]
    width: int

class UpdateReport(TypedDict):
    updated: int
    absent: list[int]
    ambiguous: list[int]
    refusals: list[tuple[int, str, str]]

class VersionInfo(TypedDict):
    inputs: list[tuple[str, list[str]]]
    outputs: list[OutputInfo]

class ModelInfo(TypedDict):
    versions: dict[int, VersionInfo]
    aliases: dict[str, int]
    next_version: int

class Call(Generic[_T]): ...

class Task(Generic[_T]):
    def result(self) -> _T: ...

class Completions:
    def fileno(self) -> int: ...
    def drain(self) -> list[int]: ...

class Runtime:
    @staticmethod
    def blocking() -> Runtime: ...
    @staticmethod
    def background() -> Runtime: ...
    def wait(self, call: Call[_T]) -> _T: ...
    def start(self, call: Call[_T], completions: Completions, id: int) -> Task[_T]: ...

def connect(settings: Settings) -> Call[Client]: ...

class Client:
    def map(self, name: str) -> Call[Map]: ...
    def maps(self) -> Call[list[str]]: ...
    def create_map(
        self, name: str, schema: str
    ) -> Call[tuple[Literal["created", "altered", "unchanged"], list[str]]]: ...
    def drop_map(self, name: str) -> Call[object]: ...
    def apply_binding(self, definition: str) -> Call[int]: ...
    def bindings(self) -> Call[list[BindingInfo]]: ...
    def model(self, name: str) -> Call[ModelInfo]: ...
    def deploy(self, name: str, manifest: str, model_file: str, files: list[tuple[str, bytes]]) -> Call[object]: ...
    def set_alias(self, name: str, alias: str, version: int) -> Call[object]: ...
    def remove_model(self, name: str, version: int) -> Call[object]: ...
    def predict(
        self, model: str, rows: int, columns: list[tuple[str, InputColumn]], kinds: list[str]
    ) -> Call[list[OutputColumn]]: ...

class Map:
    def schema_id(self) -> int: ...
    def refresh(self) -> Call[MapInfo]: ...
    def put(
        self, key: _Key, row: Row, ttl: timedelta | None, timezone: Zone, time_unit: TimeUnit
    ) -> Call[tuple[int, Row, dict[str, int], dict[str, str], bool]]: ...
    def put_all(
        self, keys: Keys, columns: list[tuple[str, InputColumn]], time_unit: TimeUnit, with_lineage: bool
    ) -> Call[tuple[list[OutputColumn], list[tuple[int, str, str]], list[int], int, tuple[int, int, str] | None]]: ...
    def update_all(
        self, keys: Keys, columns: list[tuple[str, InputColumn]], time_unit: TimeUnit
    ) -> Call[UpdateReport]: ...
    def get(self, key: _Key) -> Call[StoredRow | None]: ...
    def remove(self, key: _Key) -> Call[StoredRow | None]: ...
    def execute(self, key: _Key, update: str) -> Call[StoredRow]: ...
    def predict(self, key: _Key, row: dict[str, Any], timezone: Any, time_unit: TimeUnit) -> Call[StoredRow]: ...
    def get_features(self, entity: str, at_ms: int | None) -> Call[Row]: ...
    def forget(self, entity: str) -> Call[bool]: ...
    def forget_idle(self, idle: timedelta) -> Call[int]: ...
    def size(self) -> Call[int]: ...
    def query(self, predicate: str, limit: int | None) -> Call[list[OutputColumn]]: ...
    def subscribe(
        self, predicate: str, kinds: list[str], snapshot: bool, token: str | None, /
    ) -> Call[Subscription]: ...

class Subscription:
    def ready(self, timeout: timedelta | None) -> Call[bool]: ...
    def take(self) -> tuple[str | None, tuple[Any, ...]] | None: ...
    def close(self) -> None: ...
