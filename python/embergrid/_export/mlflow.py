"""Loads models through MLflow, which is optional."""

import tempfile
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from .._frames import listed
from ..errors import Error, ExportError, NotFoundError

#: The flavors that load as objects which can be exported.
FLAVORS = ("xgboost", "lightgbm", "catboost", "sklearn", "pytorch")


class Logged(NamedTuple):
    model: Any
    #: The columns of the signature, in order; None if it names none.
    columns: list[str] | None
    #: For the manifest's `[training]`.
    provenance: dict[str, str | None]


def load(uri: str) -> Logged:
    """Loads the library's own object: MLflow's generic `predict` gives a classifier's class, not its probabilities."""
    if not (urlsplit(uri).scheme or Path(uri, "MLmodel").is_file()):
        hint = "load a model file with its library first; `grid.export` and `grid.apply` copy models between clusters"
        raise ExportError(f"`{uri}` is neither a URI nor a directory of MLflow", hint)
    source = _without_credentials(uri)
    try:
        import mlflow
    except ImportError as error:
        raise ExportError(f"loading `{source}` needs MLflow: {error}", "pip install mlflow-skinny") from error
    try:
        return _load(mlflow, uri, source)
    except Error:
        raise
    except Exception as error:
        kind = NotFoundError if getattr(error, "error_code", None) == "RESOURCE_DOES_NOT_EXIST" else ExportError
        hint = "check the URI and MLFLOW_TRACKING_URI, and that the model's libraries are installed"
        raise kind(f"MLflow cannot load `{source}`: {error}", hint) from error


def _load(mlflow: Any, uri: str, source: str) -> Logged:
    uri, version = _pin(mlflow, uri)
    with tempfile.TemporaryDirectory() as scratch:
        directory = mlflow.artifacts.download_artifacts(uri, dst_path=scratch) if urlsplit(uri).scheme else uri
        described = mlflow.models.Model.load(directory)
        if not (flavor := next((each for each in FLAVORS if each in described.flavors), None)):
            raise ExportError(
                f"`{source}` has the flavors {listed(described.flavors)}, which cannot be exported",
                f"log it as one of {listed(FLAVORS)}; `embergrid model deploy` takes the directory of an ONNX model",
            )
        model = getattr(mlflow, flavor).load_model(directory)
    schema = described.get_input_schema()
    is_named = schema and not schema.is_tensor_spec() and all(isinstance(name, str) for name in schema.input_names())
    provenance = {"source": source, "registry_version": version, "run": described.run_id}
    return Logged(model, schema.input_names() if is_named else None, provenance)


def _pin(mlflow: Any, uri: str) -> tuple[str, str | None]:
    """Resolves an alias or a stage once, because it may move: the URI of the registry's version, and its number."""
    parts = urlsplit(uri, allow_fragments=False)
    if parts.scheme != "models" or not {"/", "@"} & set(parts.path.lstrip("/")):
        return uri, None
    if parts.netloc:
        raise ExportError("a `models:` URI cannot name its registry", "call `mlflow.set_registry_uri` instead")
    client, (name, _, version) = mlflow.MlflowClient(), parts.path.lstrip("/").partition("/")
    if not version:
        name, _, alias = name.rpartition("@")
        version = str(client.get_model_version_by_alias(name, alias).version)
    elif not version.isdigit():
        if not (latest := client.get_latest_versions(name, None if version.lower() == "latest" else [version])):
            raise NotFoundError(f"MLflow has no version `{uri}`", "name an alias or a version number")
        version = str(max(int(each.version) for each in latest))
    return f"models:/{name}/{version}", version


def _without_credentials(uri: str) -> str:
    parts = urlsplit(uri)
    # Azure puts the container where other schemes have the user.
    netloc = parts.netloc if parts.scheme in ("abfss", "wasbs") else parts.netloc.rpartition("@")[2]
    return parts._replace(netloc=netloc, query="").geturl() if parts.netloc else uri
