"""Names of maps and columns. A name of Feast that is not usable as it is gets a readable stem and a hash."""

import hashlib
import re

MAP_CHARS = 64
PROJECT_CHARS = 24
VERSION_CHARS = len("__v9999")
COLUMN_CHARS = 128

#: A part of a map's name. It has no `__`, which separates the parts, and no `-`, which marks a hash.
PART = re.compile(r"[A-Za-z0-9]+(_[A-Za-z0-9]+)*")
#: A leading `_` is reserved for the store's own columns, and `this` for expressions.
COLUMN = re.compile(r"(?!this\Z)[A-Za-z0-9][A-Za-z0-9_]*")


def of_project(project: str) -> str:
    return f"feast_{_part(project, PROJECT_CHARS)}"


def of_view(project: str, view: str, version: int | None = None) -> str:
    prefix = f"{of_project(project)}__"
    return prefix + _part(view, MAP_CHARS - len(prefix) - VERSION_CHARS) + (f"__v{version}" if version else "")


def is_within(name: str, parent: str) -> bool:
    """Whether a map is a view of the project `parent`, or a version of the view `parent`."""
    return name.startswith(f"{parent}__")


def of_column(name: str, taken: str | None = None) -> str:
    is_usable = COLUMN.fullmatch(name) and len(name) <= COLUMN_CHARS and name != taken
    return name if is_usable else _hashed(name, "_", COLUMN_CHARS)


def _part(name: str, limit: int) -> str:
    return name if PART.fullmatch(name) and len(name) <= limit else _hashed(name, "-", limit)


def _hashed(name: str, separator: str, limit: int) -> str:
    suffix = separator + hashlib.sha256(name.encode()).hexdigest()[:10]
    stem = "_".join(re.findall("[A-Za-z0-9]+", name)) or "x"
    return stem[: limit - len(suffix)] + suffix
