import pytest
from browser import Console, launch
from grid import Grid, Payments
from playwright.sync_api import sync_playwright


@pytest.fixture(scope="session")
def chromium():
    with sync_playwright() as playwright:
        yield launch(playwright)


@pytest.fixture(scope="session")
def grid(tmp_path_factory):
    """Shared: a test leaves it healthy, and with a candidate."""
    cluster = Payments(tmp_path_factory.mktemp("payments"))
    try:
        cluster.fill()
        yield cluster
    finally:
        cluster.close()


@pytest.fixture
def empty(tmp_path):
    """One node without maps or users."""
    cluster = Grid(tmp_path, 1)
    yield cluster
    cluster.close()


@pytest.fixture
def open_console(chromium):
    """Opens tabs. At the end none has logged an error, called another host, or run markup from the data."""
    consoles = []

    def open_console(address, token=None, **options):
        consoles.append(Console(chromium, address, token, **options))
        return consoles[-1]

    yield open_console
    hacked = [console.page.evaluate("window.hacked") for console in consoles]
    for console in consoles:
        console.context.close()
    assert not any(hacked)
    for console in consoles:
        assert console.unexpected_errors() == []
        assert [url for url in console.urls if not url.startswith((console.origin, *console.other_origins))] == []


@pytest.fixture
def console(grid, open_console):
    """The administrator's tab at the first node."""
    return open_console(grid.nodes[0].address, grid.token)
