"""Writes TOML as people write resource files. The standard library only reads it."""

import json
import re
from typing import Any

from .definition import LINE_WIDTH, Table


def section(path: list[str], table: Table, *, is_element: bool = False) -> str:
    """A table under the header `[path]`, or `[[path]]` as an element of an array, followed by its own sections."""
    header = ".".join(map(_key, path))
    text = f"[[{header}]]\n" if is_element else f"[{header}]\n"

    # Sections come last, because every key after a header belongs to that header's table.
    sections = ""
    for key, value in table.items():
        line = f"{_key(key)} = {_inline(value)}\n"
        if len(line) <= LINE_WIDTH and not _has_nested_tables(value):
            text += line
        elif isinstance(value, dict):
            sections += "\n" + section([*path, key], value)
        elif not isinstance(value, list):
            text += line
        elif any(map(_has_nested_tables, value)):
            sections += "".join("\n" + section([*path, key], each, is_element=True) for each in value)
        else:
            text += f"{_key(key)} = [\n" + "".join(f"  {_inline(each)},\n" for each in value) + "]\n"
    return text + sections


def _has_nested_tables(value: Any) -> bool:
    """Whether it has a table within a table, which is hard to read on one line."""
    if isinstance(value, list):
        return any(map(_has_nested_tables, value))
    return isinstance(value, dict) and any(map(_has_table, value.values()))


def _has_table(value: Any) -> bool:
    return isinstance(value, dict) or (isinstance(value, list) and any(map(_has_table, value)))


def _inline(value: Any) -> str:
    if isinstance(value, dict):
        pairs = ", ".join(f"{_key(key)} = {_inline(each)}" for key, each in value.items())
        return f"{{ {pairs} }}" if pairs else "{}"
    if isinstance(value, list):
        return f"[{', '.join(map(_inline, value))}]"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        # TOML has JSON's escapes, and needs one for DEL too.
        return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
    # Python's numbers are valid TOML, including `inf` and `nan`.
    return repr(value)


def _key(key: str) -> str:
    return key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else _inline(key)
