"""The exceptions of this package. All of them derive from `Error`."""

import json
from typing import Any

from ._advice import in_python


class Error(Exception):
    """Base of all exceptions. `message` says what happened and where, `hint` what to do."""

    def __init__(self, message: str, hint: str | None = None) -> None:
        message = in_python(message)
        hint = hint and in_python(hint)
        super().__init__(f"{message} ({hint})" if hint else message)
        self.message = message
        self.hint = hint
        #: The `ErrorDetail` of the Rust SDK: its fields by the name of its variant.
        self._detail: dict[str, Any] = {}


class InvalidError(Error, ValueError):
    """The request is invalid: retrying it unchanged cannot succeed."""


class NotFoundError(Error, LookupError):
    """The map, model or row does not exist."""


class ConflictError(Error):
    """The request conflicts with the cluster's current state."""


class OutdatedError(Error):
    """The map has gained a column since the client encoded the row. The write had no effect, and may be repeated."""


class QueuedError(Error):
    """The SQL update of an archived event was accepted, but has no row to return yet. A recall applies it."""


class OverloadedError(Error):
    """The cluster is at capacity. The request had no effect, and may be retried."""


class UnavailableError(Error, ConnectionError):
    """No node can serve the request now."""


class DeadlineError(Error, TimeoutError):
    """The request did not finish in time."""


class UnauthenticatedError(Error):
    """The access token is missing or unknown."""


class DeniedError(Error):
    """The user lacks the required grant (permission)."""


class ExportError(InvalidError):
    """Embergrid cannot reproduce the model's predictions. Nothing was deployed."""


class PutAllError(Error):
    """Some rows of a frame were rejected. The others are stored.

    Attributes:
        failed: The rejected rows, in the same type of DataFrame as the input, with their index.
        errors: The error of each rejected row, by its position in the given frame.
        scores: What `put_all` would have returned, with nulls for the rejected rows.
        late: The positions of the rows that are stored, but were too late to get rolling features.
    """

    def __init__(self, failed: Any, errors: dict[int, Error], scores: Any, late: list[int]) -> None:
        position, first = next(iter(errors.items()))
        without = f", {len(late):,} of them too late for rolling features (`.late`)" if late else ""
        stored = "the others are stored" if len(errors) < len(scores) else "none is stored"
        super().__init__(
            f"{len(errors):,} of {len(scores):,} rows were rejected, the first at position {position:,}: {first}",
            f"{stored}{without}; see `.failed`, `.errors` and `.scores`",
        )
        self.failed = failed
        self.errors = errors
        self.scores = scores
        self.late = late

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.failed, self.errors, self.scores, self.late)


class LateRowsError(Error):
    """All rows of a frame are stored, but some were too late to get rolling features, and have nulls for them.

    Attributes:
        late: The positions of those rows in the given frame.
        scores: What `put_all` would have returned.
    """

    def __init__(self, late: list[int], scores: Any) -> None:
        super().__init__(
            f"{len(late):,} of {len(scores):,} rows were too late to get rolling features, and are stored with nulls "
            f"for them, the first at position {late[0]:,}",
            "load older rows before newer ones, into a new map; `allow_late=True` accepts such rows",
        )
        self.late = late
        self.scores = scores

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.late, self.scores)


class UpdateAllError(Error):
    """Some rows of a frame of updates were rejected. The others are applied.

    Attributes:
        failed: The rejected rows, in the same type of DataFrame as the input, with their index.
        errors: The error of each rejected row, by its position in the given frame.
        result: What `update_all` would have returned for the others.
    """

    def __init__(self, failed: Any, errors: dict[int, Error], result: Any) -> None:
        position, first = next(iter(errors.items()))
        applied = f"{result.updated:,} of the others are applied" if result.updated else "none is applied"
        if result.queued:
            applied += f", and {result.queued:,} are queued"
        super().__init__(
            f"{len(errors):,} updates were rejected, the first at position {position:,}: {first}",
            f"{applied}; see `.failed`, `.errors` and `.result`",
        )
        self.failed = failed
        self.errors = errors
        self.result = result

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.failed, self.errors, self.result)


class BatchError(Error):
    """Some keys of a batch, such as `execute_all`, have failed. The others are done, and must not be repeated.

    Attributes:
        errors: The error of each failed key, by its position.
        results: What the call would have returned, with None for the failed keys.
    """

    def __init__(self, errors: dict[int, Error], results: list[Any]) -> None:
        position, first = next(iter(errors.items()))
        others = "the others are done; " if len(errors) < len(results) else ""
        super().__init__(
            f"{len(errors):,} of {len(results):,} keys have failed, the first at position {position:,}: {first}",
            f"{others}see `.errors` and `.results`",
        )
        self.errors = errors
        self.results = results

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.errors, self.results)


class JobError(Error):
    """A job has rejected rows, has stopped early, or could not be followed. Its changes are kept.

    Attributes:
        job: Its `Job`.
    """

    def __init__(self, job: Any) -> None:
        if job.state == "done":
            what = f"has rejected {job.rejected:,} of {job.total:,} rows"
        else:
            what = f"is {job.state}"
        hint = "it is safe to run again once it has ended"
        if job.kind == "update":
            hint = "another job would update its finished rows again"
        if job.state == "paused":
            hint = f"`grid.resume_job({job.id})` continues it"
        if job.state == "done" and job.erasure and (rows := job.erasure.counts["later_rows"]):
            what = f"has left the rows that the erased entities have written meanwhile: {rows:,}"
            hint = "stop their writes, and erase them again"
        super().__init__(": ".join(filter(None, [f"job {job.id} {what}", job.reason, job.rejection])), hint)
        self.job = job

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.job,)


_CLASSES: dict[str, type[Error]] = {
    "invalid": InvalidError,
    "not_found": NotFoundError,
    "conflict": ConflictError,
    "not_primary": UnavailableError,
    "overloaded": OverloadedError,
    "unavailable": UnavailableError,
    "deadline": DeadlineError,
    "unauthenticated": UnauthenticatedError,
    "denied": DeniedError,
    "outdated": OutdatedError,
    "queued": QueuedError,
}


def _of_class(name: str, message: str, hint: str | None = None, detail: str | None = None) -> Error:
    error = _CLASSES.get(name, Error)(message, hint)
    error._detail = json.loads(detail) if detail else {}
    return error
