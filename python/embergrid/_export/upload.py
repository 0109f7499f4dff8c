"""Uploads a package, and compares the grid with the library twice.

Every node runs the golden tensors before the version exists. Then the same rows go the way of a write, through column
types, nulls and categories, and so do the probes. Only after that does the alias move.
"""

import contextlib
import math
from typing import Any

import numpy as np

from .._frames import PandasFrame, listed
from .._model import ModelVersion, move_alias
from .._session import Session
from ..errors import Error, ExportError, InvalidError, NotFoundError
from .package import DTYPES, FILES, Package
from .probes import Halving, Probes, generate
from .reference import FILE, Reference

#: Probes lie up to ten times the sample's range outside it, and rounding errors grow with the values.
PROBE_TOLERANCE = 10


async def upload(
    session: Session, name: str, package: Package, reference: Reference, alias: str | None, tolerance: float
) -> tuple[ModelVersion, str]:
    """Returns the version, and the sentence that says whether it has a drift report."""
    atol = _absolute(tolerance, package)
    client, files = await session.client(), await session.compute(package.files)
    features = [feature for each in package.inputs for feature in each.features]
    probes = await session.compute(lambda: generate(package.golden, features))
    try:
        number = (await session.run(client.model(name)))["next_version"]
    except NotFoundError:
        number = 1
    manifest, files = package.manifest(name, number, atol), [*files, (FILE, reference.content)]
    try:
        drift = await session.run(
            client.deploy(name, manifest, FILES[package.kind], files, (FILE, reference.is_optional))
        )
    except InvalidError as error:
        if "reference" in error._detail:
            raise
        if found := error._detail.get("mismatch"):
            raise _golden_difference(package, found["element"], found["given"]) from None
        raise ExportError(error.message, error.hint) from None
    try:
        version = await ModelVersion.resolve(session, f"{name}@{number}")
        await _compare(session, version, package, atol)
        for each in probes:
            await _compare_probes(session, version, package, each, PROBE_TOLERANCE * tolerance, PROBE_TOLERANCE * atol)
        if alias is not None:
            await move_alias(session, name, alias, number)
    except Error:
        await session.call("RemoveModel", model=name, version=number)
        raise
    except GeneratorExit:
        raise
    except BaseException:
        # An interrupt must not leave an unverified version as the highest.
        with contextlib.suppress(Error):
            await session.call("RemoveModel", model=name, version=number)
        raise
    return version, drift


def _absolute(tolerance: float, package: Package) -> float:
    if not 0 <= tolerance < math.inf:
        raise InvalidError(f"tolerance={tolerance} is not a finite number of at least 0")
    expected = package.expected()
    if expected.dtype.kind != "f":
        return 0.0
    return tolerance * float(np.abs(expected[np.isfinite(expected)]).max(initial=1))


async def _compare(session: Session, version: ModelVersion, package: Package, atol: float) -> None:
    try:
        table = await version.predict(session, PandasFrame(package.golden.rows()), None)
    except InvalidError as error:
        raise ExportError(f"the grid cannot score the sample: {error}", "nothing was deployed") from None
    given, expected = table.to_pandas().to_numpy(), package.expected()
    same = _agree(given, expected, 0, atol)
    if not same.all():
        element = int(np.argmin(same))
        raise _golden_difference(package, element, given.flat[element])


async def _compare_probes(
    session: Session, version: ModelVersion, package: Package, probes: Probes, rtol: float, atol: float
) -> None:
    """The grid may refuse a probe, since a writer would see that error. It must not return a different value."""
    batches, dtype = Halving(len(probes.rows)), DTYPES[package.output.kind]
    for batch in batches:
        try:
            table = await version.predict(session, PandasFrame(probes.rows.iloc[batch]), None)
        except InvalidError:
            batches.refuse(batch)
            continue
        given, expected = table.to_pandas().to_numpy(), probes.predictions[batch].astype(dtype)
        same = _agree(given, expected, rtol, atol)
        if not same.all():
            row, element = np.argwhere(~same)[0]
            raise _difference(package, probes.origins[batch[row]], expected[row, element], given[row, element])


def _agree(given: Any, expected: Any, rtol: float, atol: float) -> Any:
    """By element: floats within the tolerances, all else exactly."""
    return np.isclose(given, expected, rtol, atol) if expected.dtype.kind == "f" else given == expected


def _golden_difference(package: Package, element: int, given: object) -> ExportError:
    expected = package.expected()
    return _difference(package, package.golden.origins[element // expected.shape[1]], expected.flat[element], given)


def _difference(package: Package, origin: str, expected: Any, given: object) -> ExportError:
    remedy = 'nulls="reject" refuses such rows' if origin.endswith("null") else "if this is rounding, raise tolerance="
    suspects = f"; look at {listed(dict.fromkeys(package.foreign_steps))} first" if package.foreign_steps else ""
    return ExportError(
        f"the predictions differ for {origin}: {package.library} gives {expected!s}, the grid {given!s}",
        f"nothing was deployed; {remedy}{suspects}",
    )
