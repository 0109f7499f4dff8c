"""The fixture `local_grid`. pytest loads this plugin by itself wherever the package is installed."""

from collections.abc import Iterator

import pytest

from ._grid import Grid, local

#: The variables that would make `connect` speak TLS, or send the credentials of another cluster.
CREDENTIALS = ["CA", "CLIENT_CERT", "CLIENT_KEY", "TOKEN", "TOKEN_FILE"]


@pytest.fixture
def local_grid(monkeypatch: pytest.MonkeyPatch) -> Iterator[Grid]:
    """A connection to a new, empty Embergrid node, which ends with the test.

    `EMBERGRID_ADDR` names that node meanwhile, so `embergrid.connect()` in the code under test reaches it too.
    """
    # Test machines are often busy, so the timeout is longer than usual.
    with local(timeout=120) as grid:
        monkeypatch.setenv("EMBERGRID_ADDR", grid.address)
        for name in CREDENTIALS:
            monkeypatch.delenv(f"EMBERGRID_{name}", raising=False)
        yield grid
