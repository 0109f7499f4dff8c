"""An online store for Feast that keeps each feature view in a map with typed columns.

It needs the extra `feast`. In `feature_store.yaml`::

    online_store:
      type: embergrid.feast.EmbergridOnlineStore
      address: grid-1:7700,grid-2:7700
"""

from ._store import EmbergridOnlineStore, EmbergridOnlineStoreConfig

__all__ = ["EmbergridOnlineStore", "EmbergridOnlineStoreConfig"]
