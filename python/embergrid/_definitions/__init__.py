"""Typed definitions: a class for each kind of resource, and for each table of its spec.

The classes only declare fields. `definition.py` derives everything else from their type hints, and `spec.py` reads and
writes resource files. `tests/test_definitions.py` compares the fields with the JSON schema that a node publishes.
"""
