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
    map: str
    model: str | None
    model_version: int | None
    outputs: dict[str, str]

class MapInfo(TypedDict):
    key: str
    affinity: str | None
    columns: list[dict[str, Any]]
    model_inputs: list[str]
    window_inputs: list[str]

class OutputInfo(TypedDict):
    name: str
    kind: str
    is_classifier: bool
    labels: list[str]
    words: list[str]
    selectors: list[str]
    width: int

class HistoryOptions(TypedDict):
    history: bool | None
    label_delay: str | None
    replay: bool

class Scores(TypedDict):
    columns: list[OutputColumn]
    nulls: tuple[int, int, str] | None

class LoadReport(TypedDict):
    scores: Scores
    refusals: list[tuple[int, str, str]]
    late: list[int]
    missed: list[int]
    existed: int
    is_pending: bool
    unreplayed: tuple[int, str] | None
    recompute_note: str | None

class UpdateReport(TypedDict):
    updated: int
    absent: list[int]
    ambiguous: list[int]
    recompute_note: str | None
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
def column_kind(name: str, kinds: list[str]) -> str | None: ...
def feature_kind(kinds: list[str], integers: list[int], input: str) -> str: ...

class Client:
    def map(self, name: str) -> Call[Map]: ...
    def apply(self, documents: list[tuple[str, str]], dry_run: bool, force: bool) -> Call[str]: ...
    def connectors(self) -> Call[str]: ...
    def pause_connector(self, name: str) -> Call[str]: ...
    def resume_connector(self, name: str, skip: bool) -> Call[str]: ...
    def reset_connector(self, name: str, to: str, force: bool) -> Call[str]: ...
    def resource(self, kind: str, name: str) -> Call[str]: ...
    def resources(self, kind: str | None) -> Call[str]: ...
    def delete(self, kind: str, name: str) -> Call[object]: ...
    def maps(self) -> Call[list[str]]: ...
    def create_map(
        self, name: str, schema: str
    ) -> Call[tuple[Literal["created", "changed", "unchanged"], list[str]]]: ...
    def drop_map(self, name: str) -> Call[object]: ...
    def apply_binding(self, definition: str) -> Call[int]: ...
    def bindings(self) -> Call[list[BindingInfo]]: ...
    def model(self, name: str) -> Call[ModelInfo]: ...
    def deploy(
        self, name: str, manifest: str, model_file: str, files: list[tuple[str, bytes]], reference: tuple[str, bool]
    ) -> Call[str]: ...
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
    ) -> Call[tuple[int, Row, dict[str, int], dict[str, str], bool, bool]]: ...
    def put_all(
        self,
        keys: Keys,
        columns: list[tuple[str, InputColumn]],
        time_unit: TimeUnit,
        with_lineage: bool,
        options: HistoryOptions,
    ) -> Call[LoadReport]: ...
    def backfill(self, recompute: bool) -> Call[tuple[int, str] | None]: ...
    def update_all(
        self, keys: Keys, columns: list[tuple[str, InputColumn]], time_unit: TimeUnit
    ) -> Call[UpdateReport]: ...
    def get(self, key: _Key) -> Call[StoredRow | None]: ...
    def remove(self, key: _Key) -> Call[StoredRow | None]: ...
    def execute(self, key: _Key, update: str) -> Call[StoredRow]: ...
    def predict(self, key: _Key, row: dict[str, Any], timezone: Any, time_unit: TimeUnit) -> Call[StoredRow]: ...
    def get_features(self, value: str, entity: str | None, at_ms: int | None) -> Call[Row]: ...
    def forget(self, value: str, entity: str | None) -> Call[bool]: ...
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
