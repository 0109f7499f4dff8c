"""Token suppliers. Connections also open between calls, in threads that cannot run Python: so a supplier is polled."""

import logging
import threading
import time
from collections.abc import Callable

from . import _native

POLL_SECONDS = 1


def follow(supplier: Callable[[], str], token: _native.SuppliedToken) -> None:
    """Copies the supplier's tokens into `token`, for as long as a client uses it."""

    def poll() -> None:
        time.sleep(POLL_SECONDS)
        while token.is_used():
            try:
                token.set(supplier())
            except Exception:
                logging.getLogger("embergrid").exception("the token supplier has failed: its last token stays in use")
            time.sleep(POLL_SECONDS)

    threading.Thread(target=poll, name="embergrid-token", daemon=True).start()
