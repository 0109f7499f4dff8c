#!/usr/bin/env python3
"""Runs `embergrid demo` in a pseudo-terminal, and writes its output as an animated SVG, `demo.svg` in this directory.

    python3 src/docs/images/record_demo.py target/debug/embergrid

Text and timing are the demo's own; the colours are added. The recording ends with the report, before the hints on what to try next.
Viewers that do not animate show the last frame. Use a debug build, as the README's first command does.
"""

import codecs
import fcntl
import math
import os
import pty
import re
import struct
import subprocess
import sys
import termios
import time
from dataclasses import dataclass
from html import escape
from pathlib import Path

COLUMNS = 88
#: The first line that is not recorded.
HINTS = "Next,"
#: Seconds for which the last frame stays before the animation repeats.
HOLD = 15
#: Text that was visible for fewer seconds is part of a redraw.
MIN_VISIBLE = 0.02
CHAR_WIDTH, LINE_HEIGHT, MARGIN = 8.4, 19, 18
#: CSS classes by the start of a line.
STYLES = {"$": "prompt", "alert ": "alert", " ": "alert", "failure": "failure", "lost": "check", "wrong": "check"}


@dataclass
class Span:
    """The text of one row during an interval, in seconds."""

    row: int
    text: str
    start: float
    end: float = math.inf


class Terminal:
    """The subset of a terminal that the demo uses: CR, LF, erase line and automatic wrap."""

    def __init__(self):
        self.rows, self.column = [""], 0

    def write(self, output):
        for token in re.findall(r"\x1b\[[0-9;?]*[A-Za-z]|.", output, re.DOTALL):
            if token == "\r":
                self.column = 0
            elif token == "\n":
                self.rows.append("")
            elif token == "\x1b[2K":
                self.rows[-1] = ""
            elif token.isprintable():
                self.put(token)
            else:
                sys.exit(f"the demo printed the unsupported control sequence {token!r}")

    def put(self, character):
        if self.column == COLUMNS:
            self.rows.append("")
            self.column = 0
        row = self.rows[-1].ljust(self.column)
        self.rows[-1] = row[: self.column] + character + row[self.column + 1 :]
        self.column += 1


def run(binary):
    """Yields the demo's output in chunks, each with the seconds since the start."""
    reader, writer = pty.openpty()
    fcntl.ioctl(writer, termios.TIOCSWINSZ, struct.pack("HHHH", 50, COLUMNS, 0, 0))
    decoder, start = codecs.getincrementaldecoder("utf-8")(), time.monotonic()
    environment = {**os.environ, "TERM": "xterm"}
    with subprocess.Popen([binary, "demo"], stdin=writer, stdout=writer, stderr=writer, env=environment) as demo:
        os.close(writer)
        try:
            while chunk := os.read(reader, 1 << 16):
                yield time.monotonic() - start, decoder.decode(chunk)
        except OSError:  # Linux reports the end of a pseudo-terminal as EIO.
            pass
    if demo.returncode != 0:
        sys.exit(f"the demo failed with exit code {demo.returncode}")


def record(chunks):
    """Returns every text that a row of the terminal showed."""
    terminal, spans, visible = Terminal(), [], {}
    for now, output in [(0, "$ cargo run --quiet -- demo\r\n"), *chunks]:
        terminal.write(output)
        for row, text in enumerate(map(str.rstrip, terminal.rows)):
            if row in visible and visible[row].text == text:
                continue
            if row in visible:
                visible[row].end = now
            visible[row] = Span(row, text, now)
            spans.append(visible[row])
    hints = next((row for row, text in enumerate(terminal.rows) if text.startswith(HINTS)), math.inf)
    return [span for span in spans if span.text and span.row < hints and span.end - span.start >= MIN_VISIBLE]


def render(spans):
    seconds = max(span.start for span in spans) + HOLD
    width = round(COLUMNS * CHAR_WIDTH) + 2 * MARGIN
    height = (max(span.row for span in spans) + 1) * LINE_HEIGHT + 2 * MARGIN
    keyframes, texts = [], []
    for index, span in enumerate(spans):
        is_final = span.end == math.inf
        hide = "to{opacity:1}" if is_final else f"{span.end / seconds:.2%},to{{opacity:0}}"
        keyframes.append(f"@keyframes k{index}{{0%{{opacity:0}}{span.start / seconds:.2%}{{opacity:1}}{hide}}}")
        style = next((name for start, name in STYLES.items() if span.text.startswith(start)), "plain")
        texts.append(
            f'<text x="{MARGIN}" y="{MARGIN + 14 + span.row * LINE_HEIGHT}" class="{style if is_final else "transient"}" '
            f'style="animation-name:k{index}">{escape(span.text, quote=False)}</text>'
        )
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" xml:space="preserve">',
            "<title>embergrid demo, recorded by record_demo.py</title>",
            "<style>",
            "text{font:14px ui-monospace,Menlo,Consolas,'DejaVu Sans Mono',monospace;white-space:pre;fill:#e6edf3;",
            f"animation:{seconds:.2f}s step-end infinite}}",
            ".prompt{font-weight:bold}.alert{fill:#f2cc60}.failure{fill:#ff7b72}.check{fill:#7ee787}.transient{fill:#79c0ff;opacity:0}",
            "@media(prefers-reduced-motion:reduce){text{animation:none!important}}",
            *keyframes,
            "</style>",
            f'<rect x=".5" y=".5" width="{width - 1}" height="{height - 1}" rx="8" fill="#161b22" stroke="#3d444d"/>',
            *texts,
            "</svg>\n",
        ]
    )


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    Path(__file__).with_name("demo.svg").write_text(render(record(run(sys.argv[1]))), encoding="utf-8")
