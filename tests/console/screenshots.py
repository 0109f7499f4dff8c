#!/usr/bin/env python3
"""Saves every page in both themes and both widths: with data, empty, and with a node down. Look at them after a change of the design.

    python tests/console/screenshots.py DIRECTORY
"""

import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1] / "connectors"))

from browser import LAPTOP, PHONE, Console, launch
from grid import Grid, Payments
from playwright.sync_api import sync_playwright
from test_pages import pages


def save(browser, grid, paths, prefix):
    console = Console(browser, grid.nodes[0].address, grid.token)
    for name, path in paths.items():
        console.go(path)
        for width, viewport in ("laptop", LAPTOP), ("phone", PHONE):
            console.page.set_viewport_size(viewport)
            for scheme in "light", "dark":
                console.page.emulate_media(color_scheme=scheme)
                console.page.wait_for_timeout(200)
                console.page.screenshot(path=f"{prefix}-{name}-{width}-{scheme}.png", full_page=True)
    console.context.close()


def main(output):
    with tempfile.TemporaryDirectory() as directory, sync_playwright() as playwright:
        browser, full, empty = launch(playwright), Payments(Path(directory, "full")), Grid(Path(directory, "empty"), 1)
        try:
            full.fill()
            paths = {name: path for name, (path, _) in pages(full).items()}
            save(browser, empty, paths, output / "empty")
            save(browser, full, paths, output / "data")
            full.nodes[2].kill()
            save(browser, full, paths, output / "down")
        finally:
            full.close()
            empty.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
