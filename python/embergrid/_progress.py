"""A line of progress for long calls, on a terminal or in a notebook. Elsewhere, as in a service, there is none."""

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TextIO

from . import _native

#: A call that ends sooner shows nothing.
DELAY_S = 2.0
REDRAW_S = 0.5


@contextmanager
def shown(activity: str) -> Iterator[_native.Progress]:
    """Shows the `activity`, with the steps that the extension reports to the yielded object.

    A thread draws the line, because a blocking call does not return to Python until it has ended.
    """
    progress = _native.Progress()
    # Concurrent calls would overwrite each other's line, so only the first has one.
    if not _is_watched(sys.stderr) or not _drawing.acquire(blocking=False):
        yield progress
        return

    try:
        line = Line(sys.stderr, activity, progress)
        try:
            yield progress
        finally:
            line.finish()
    finally:
        _drawing.release()


def _is_watched(stream: TextIO | None) -> bool:
    """Whether a person sees the stream. That of a Jupyter kernel is no terminal, but honours a carriage return."""
    if stream is None or stream.closed:
        return False
    return stream.isatty() or type(stream).__module__.startswith("ipykernel")


class Line:
    """A line that a thread redraws, from `DELAY_S` after its creation until `finish` erases it."""

    def __init__(self, stream: TextIO, activity: str, progress: _native.Progress) -> None:
        self._stream = stream
        self._activity = activity
        self._progress = progress
        self._start = time.monotonic()
        self._width = 0
        self._finished = threading.Event()
        self._thread = threading.Thread(target=self._redraw, name="embergrid-progress", daemon=True)
        self._thread.start()

    def finish(self) -> None:
        self._finished.set()
        self._thread.join()
        if self._width:
            self._write(" " * self._width + "\r")

    def _redraw(self) -> None:
        pause = DELAY_S
        while not self._finished.wait(pause):
            self.draw()
            pause = REDRAW_S

    def draw(self) -> None:
        parts = []
        if step := self._progress.step():
            if step["job"] is not None:
                parts.append(f"job {step['job']}")
            if step["done"] is not None and step["total"]:
                parts.append(f"{step['done']:,} of {step['total']:,} rows")
        parts.append(f"{time.monotonic() - self._start:,.0f} s")

        # Spaces erase the rest of a longer line before. A notebook does not know the escape sequence for that.
        text = f"{self._activity}: {', '.join(parts)}".ljust(self._width)
        self._width = len(text)
        self._write(text)

    def _write(self, text: str) -> None:
        # A terminal that has gone away must not fail the call.
        with suppress(OSError, ValueError):
            print(f"\r{text}", end="", file=self._stream, flush=True)


_drawing = threading.Lock()
