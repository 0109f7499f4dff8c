"""The documents that `apply` sends, and the resources that a node returns."""

import json
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from ._advice import in_python
from ._definitions.spec import Spec, from_document, from_table
from .errors import InvalidError

#: `kind`, `name`, `spec` and `status`.
type Resource = dict[str, Any]
#: One spec or several, or the path of a resource file or of a directory.
type Declared = Spec | Sequence[Spec] | str | os.PathLike[str]


def kind_name(kind: type[Spec]) -> str:
    """The name of the kind of resources that a class defines."""
    if not hasattr(kind, "KIND"):
        raise InvalidError(f"{kind!r} is not the class of a resource", "give one such as `embergrid.MapSpec`")
    return kind.KIND


def to_spec[S: Spec](resource: Resource, kind: type[S]) -> S:
    """The definition of a resource, which must be of the class `kind`."""
    spec = from_table(resource["kind"], resource["name"], resource["spec"])
    if not isinstance(spec, kind):
        raise InvalidError(f"`{spec.name}` is a {type(spec).__name__}, not a {kind.__name__}")
    return spec


def with_advice(resource: Resource) -> Resource:
    """The resource, in whose status an error and warnings advise Python calls instead of commands."""
    status = resource.get("status") or {}
    if isinstance(status.get("error"), str):
        status["error"] = in_python(status["error"])
    if "warnings" in status:
        status["warnings"] = [in_python(warning) for warning in status["warnings"]]
    return resource


def to_json(value: Any) -> str:
    """The node treats an entry that is None as left out."""
    return json.dumps(value, default=_as_builtin)


def _as_builtin(value: Any) -> Any:
    if isinstance(value, np.generic) and value.dtype.kind in "biuf":
        return value.item()
    if isinstance(value, Mapping):
        return dict(value)
    raise TypeError(f"a {type(value).__name__} has no JSON form")


def _is_document(file: Path) -> bool:
    return file.suffix.lower() in {".toml", ".json"} and not file.name.startswith(".") and not file.is_dir()


def documents(declared: Declared) -> list[tuple[str, str]]:
    """The name and the text of each document."""
    if isinstance(declared, Spec):
        declared = [declared]
    if isinstance(declared, Mapping):
        if "spec" in declared:
            raise InvalidError("`apply` takes no resource from `get`", "`grid.spec` returns its definition")
        # A resource file that is parsed already.
        declared = from_document(declared)
    if not isinstance(declared, str | os.PathLike):
        return [_document(spec) for spec in declared]

    if isinstance(declared, str) and "\n" in declared:
        raise InvalidError(
            "`apply` reads a string as a path, but this one has several lines", "pass `embergrid.from_toml(text)`"
        )
    path = Path(declared)
    files = sorted(filter(_is_document, path.iterdir())) if path.is_dir() else [path]
    if not files:
        raise InvalidError(f"the directory `{path}` has no file `*.toml` or `*.json`")
    return [(str(file), file.read_text(encoding="utf-8")) for file in files]


def _document(spec: Spec) -> tuple[str, str]:
    """The line in an error of this document is that of `print(spec)`."""
    if not isinstance(spec, Spec):
        hint = "give specs such as `MapSpec` and `BindingSpec`; `grid.specs()` returns those of a cluster"
        raise InvalidError(f"`apply` takes no {type(spec).__name__}", hint)
    return type(spec).__name__, str(spec)
