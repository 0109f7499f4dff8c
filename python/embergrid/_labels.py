"""The labels of classes."""

from __future__ import annotations

import re


def canonical_label(label: str) -> str:
    """One spelling for the classes that the grid takes as the same: `True`, `1.0` and `1`."""
    label = {"False": "0", "false": "0", "True": "1", "true": "1"}.get(label, label)
    return re.sub(r"^(-?\d+)\.0$", r"\1", label)
