"""The blocking interface to a cluster."""

import weakref
from collections.abc import Mapping, Sequence
from datetime import date
from pathlib import Path
from typing import Any, Literal, Unpack, overload

from . import _settings
from ._administration import Administration
from ._async_grid import AsyncGrid
from ._binding import Binding
from ._comparison import Comparison
from ._definitions.maps import MapArguments
from ._definitions.spec import Spec
from ._directories import Exported
from ._explanation import Explanation
from ._map import Map
from ._node import LocalNode
from ._parameters import Parameters
from ._resources import Declared, Resource
from ._results import Applied, Deployed, Job
from ._session import BlockingSession, complete
from ._settings import Address, File, Settings, Token
from ._sql import Lookups, Query
from ._values import Seconds, Zone, duration


def connect(
    address: Address = None,
    *,
    token: Token = None,
    token_file: File | None = None,
    ca: File | None = None,
    cert: tuple[File, File] | None = None,
    timeout: Seconds = 10,
    lazy: bool = False,
) -> Grid:
    """Connects to a cluster. One address is enough: the client discovers the other nodes.

    Args:
        address: `host:port`, or several. Default: `$EMBERGRID_ADDR`, else `127.0.0.1:7700`.
        token: The access token, or a function that returns the current token. A background thread calls the function
            every second. When you rotate a token, keep the old one valid for longer than that, because a revoked token
            fails calls and ends subscriptions.
        token_file: A file with the token. The client reads it again when the token is rotated. Without `token` and
            `token_file`, the client uses `$EMBERGRID_TOKEN`, or else `$EMBERGRID_TOKEN_FILE`.
        ca: Turns TLS on: a PEM file with the CAs to trust, or `"system"`. Default: `$EMBERGRID_CA`.
        cert: The files of a client certificate and its key. Default: `$EMBERGRID_CLIENT_CERT`, `$EMBERGRID_CLIENT_KEY`.
        timeout: Seconds that an operation may take, retries and failover included.
        lazy: Connects on first use, so the cluster may be down now. The first call waits up to `timeout` for a node.

    Raises:
        UnavailableError: No node answers.
        UnauthenticatedError: The cluster has users, and the token is not valid.

    Example::

        grid = embergrid.connect("grid-1:7700,grid-2:7700", ca="ca.pem", token=os.environ["TOKEN"])
    """
    return Grid(_settings.resolve(address, token, token_file, ca, cert, timeout), lazy=lazy)


def local(*, timeout: Seconds = 10) -> Grid:
    """Starts an empty node on free ports, and connects to it.

    The node stops and discards its data when you call `close`, or when the process ends. It also stops when nothing
    refers to the `Grid` or its maps any more. A separate connection to the node's `address` does not keep it running.

    In a notebook, running `grid = embergrid.local()` again therefore replaces the node. However, Jupyter keeps the
    result of each cell. If a cell ended with the `Grid` or a map, call `close` to stop the old node.

    Example::

        with embergrid.local() as grid:
            print(grid.address)  # for `connect_async`, other processes, and `embergrid --addr`
    """
    limit = duration("timeout", timeout)
    node = LocalNode()
    return Grid(Settings([node.address], limit), node)


class Grid(Administration):
    """A connection to a cluster, from `connect` or `local`. Thread-safe, and usable after `fork`."""

    _grid: AsyncGrid

    def __init__(self, settings: Settings, node: LocalNode | None = None, *, lazy: bool = False) -> None:
        session = BlockingSession(settings)
        if node:
            # Maps, bindings and subscriptions refer to the session too, so they keep the node running.
            weakref.finalize(session, node.stop)
        complete(session.client(lazy=lazy))
        self._grid = AsyncGrid(session)
        self._node = node
        #: `host:port` of the given nodes, separated by commas.
        self.address = self._grid.address

    def deploy(
        self,
        name: str,
        model: Any,
        *,
        sample: Any,
        features: Sequence[str] | None = None,
        example: Any = None,
        reference: Any = None,
        alias: str | None = None,
        force: bool = False,
        trained_until: date | str | None = None,
        classes: Sequence[Any] | None = None,
        converters: Mapping[type, tuple[Any, ...]] | None = None,
        nulls: Literal["auto", "reject"] = "auto",
        tolerance: float | None = None,
        backend: Literal["native", "ndarray", "wgpu"] | None = None,
    ) -> Deployed:
        """Deploys a trained model as the next version of `name`, after checking that its predictions are reproduced.

        If the model, its options and its reference rows are identical to the latest version, no version is added.

        Args:
            model: A scikit-learn estimator or pipeline, or an XGBoost, LightGBM or CatBoost model, or a PyTorch module
                that takes tensors and returns one tensor. For these, you can also pass an MLflow URI or directory, such
                as `models:/fraud@champion`. Loading from MLflow may run the model's code in this process. Also
                supported are a Keras model with one input of any shape, a PyTorch `ExportedProgram`, a
                `SentenceTransformer`, a `CrossEncoder` and a timm model. A transformers pipeline must be for
                `text-classification`, `image-classification` or `feature-extraction`. A `feature-extraction` pipeline
                returns the mean of the token embeddings.
            sample: Input rows for the model. Their column names become the feature names. For an array, or a tuple of
                tensors for a PyTorch module, the features are named `x0`, `x1` and so on. Predictions are compared on
                the first 1,000 rows, and on rows that are generated from them. A text model is compared on the first 32
                rows, and an image model on the first 16. Pass images as the bytes of JPEG, PNG or WebP files.
            features: The sample's columns that the model reads, in the model's order. The default is all columns that
                the model knows. The columns fill a network's inputs in row-major order. A vector column contributes all
                its elements, which also works for an estimator that was fitted on an array. If the model reads a
                vector, no feature may be null.
            example: One batch of arguments for a PyTorch module, as a tensor or a tuple of tensors. It applies when
                `sample` is a DataFrame, and only its types and shapes matter. By default, the module gets one tensor
                with the shape (rows, numbers).
            reference: The baseline for drift reports and explanations, such as the training data. It needs at least
                1,000 rows. The default is the sample, except for text and image models, which have no default. With a
                smaller sample there is no drift report, and `Deployed.drift` says so.
            alias: An alias to move to the new version. Maps that are bound to it switch at once.
            force: Moves the alias even if a binding uses it to fill a vector column. See `set_alias`.
            trained_until: The end of the training data: a date, or a time with its zone. Backtests leave out the
                rows before it.
            classes: The names of the classes, in the order of `predict_proba`. Use it for a model that only numbers its
                classes, as XGBoost and PyTorch do. If you give two names for a model with one output, that output is
                the probability of the second class.
            converters: skl2onnx's hooks for steps of your own: `{Step: (shape_calculator, converter)}`, with a parser
                as an optional third.
            nulls: With `auto`, a feature may be null if the model's library accepts that. With `reject`, no feature may
                be null.
            tolerance: The largest allowed difference between Embergrid's predictions and the library's. If the largest
                prediction in the sample is above 1, the tolerance is multiplied by it. Generated rows may differ by ten
                times the tolerance. The default is 0.00001, or 0.02 for images, because JPEG decoders differ.
            backend: The inference backend on every node: `native` (Embergrid's own kernels), `ndarray` (burn on the
                CPU) or `wgpu` (burn on a GPU). The default is the node's `scoring.backend`, or else `native`.

        Raises:
            ExportError: A step has no exact converter, a subclass overrides how it predicts, Embergrid's predictions
                differ, or a node was built without the backend. Nothing is deployed.
            InvalidError: A map that uses the alias stores a class that the model lacks, or cannot supply the model's
                features. Or `classes` contradicts the model's own classes. Or `reference` is too small or lacks a
                feature. Or the model would leak a label: in every map that has all its features, one of them is a label
                or a label's time.

        Example::

            grid.deploy("fraud", pipeline, sample=X.head(100), alias="champion")
        """
        return complete(
            self._grid.deploy(
                name,
                model,
                sample=sample,
                features=features,
                example=example,
                reference=reference,
                alias=alias,
                force=force,
                trained_until=trained_until,
                classes=classes,
                converters=converters,
                nulls=nulls,
                tolerance=tolerance,
                backend=backend,
            )
        )

    def set_alias(self, name: str, alias: str, version: int, *, force: bool = False) -> None:
        """Points an alias at a version, for example to release that version or to roll back.

        Args:
            force: Moves the alias even if a binding uses it to fill a vector column, which otherwise raises
                `ConflictError`. Vectors from two versions are not comparable, so score the stored rows again
                afterwards.

        Example::

            grid.set_alias("fraud", "champion", 2)
        """
        complete(self._grid.set_alias(name, alias, version, force=force))

    def predict(
        self, model: str, frame: Any, *, score: str | Mapping[str, Any] | None = None, timezone: Zone = None
    ) -> Any:
        """Scores rows with a model, and stores nothing.

        The score columns have the same names as with `score_on_write`. If a binding of this model writes a column with
        the same name, both columns hold the same class, so the result matches `put_all`. This applies to bindings that
        you may see. Use `score` to choose another class.

        Args:
            model: `name@alias`, `name@2`, or `name` for the highest version.
            frame: Rows with a column for each feature; others are ignored. An array has them in the model's order.
            score: See `score_on_write`.
            timezone: The time zone for naive times.

        Returns:
            The same type of DataFrame as the input, with the same order and index, and one column for each score.

        Raises:
            InvalidError: A feature is missing, or a row cannot be scored. The message gives the row's position. Or the
                version lacks the class that a binding's column holds, or bindings store different classes under the
                same column name.

        Example::

            grid.predict("fraud", X)["fraud"]  # model.predict_proba(X)[:, 1]
        """
        return complete(self._grid.predict(model, frame, score=score, timezone=timezone))

    def explain(self, model: str, frame: Any, *, label: Any = None, timezone: Zone = None) -> Explanation:
        """Computes each feature's contribution to the score that `predict` gives, and stores nothing.

        Args:
            model: See `predict`.
            frame: See `predict`.
            label: The class to explain. It is required if `predict` gives several columns.
            timezone: The time zone for naive times.

        Raises:
            InvalidError: As for `predict`. Or the model predicts only a class, or lacks reference rows that it needs.

        Example::

            grid.explain("fraud", X).contributions.abs().mean()  # the importance of each feature
        """
        return complete(self._grid.explain(model, frame, label=label, timezone=timezone))

    def score_on_write(
        self,
        name: str,
        *,
        key: str,
        model: str,
        sample: Any,
        score: str | Mapping[str, Any] | None = None,
        mode: Literal["sync", "async"] | None = None,
        deadline: Seconds | None = None,
        unstored: str | Sequence[str] = (),
        timezone: Zone = None,
        force: bool = False,
    ) -> Map:
        """Creates or extends the map `name`, and makes a model score every write to it. The call is idempotent.

        It is a shorthand: it derives a `MapSpec` from the sample and a `BindingSpec` from the model, and applies both.
        For features or rules, write those specs yourself.

        A regressor or a binary classifier gets one score column. The column has the model's name, with `_` in place of
        `-`. For a binary classifier, it holds the probability of the class with the same name, or else of the positive
        class (`1`, `True`, `yes`). If there is no such class, choose one with `score`. A classifier with more classes
        gets a column `MODEL_CLASS` for each class. A column keeps its class in later versions and later calls, unless
        `score` names another class.

        An embedding model gets one vector column. A text or image classifier gets a column with the best class, and a
        column `MODEL_confidence` with the probability of that class. A model may read the scores of other models.

        A later call adds the columns that the map lacks, and changes only what its arguments specify. The binding keeps
        its features, rules and settings, except for the expressions of features that the model no longer reads. Each
        change is reported in a warning and in the map's `defined`. Note that passing the old `model` undoes a promotion
        or a rollback.

        Args:
            key: The sample's column or index that identifies a row.
            model: `name@alias` follows the alias. `name@2` pins that version, and `name` pins the version that is now
                the highest.
            sample: Example rows, from which the map takes its column names and types. They are not stored.
            score: Another name for the scores, or the class for each column: `{"risk": "malignant"}`. To store a whole
                output as a vector, give the output's name: `{"code": "prediction"}`.
            mode: With `sync`, a write waits for its score. With `async`, the row is scored after the write. The default
                for a new binding is `sync`.
            deadline: Seconds that a write waits for its score. The default for a new binding is 0.05, or more for a
                slow model. With `unstored`, the default is at least 10.
            unstored: The bytes or text columns that the model reads but the map does not store, such as a photo. They
                need the mode `sync`. Whether a column is stored cannot change once the map has it.
            timezone: The time zone for naive times, in all writes through the returned map.
            force: Accepts a change that prevents a rollback of a binding, or that changes the model version behind a
                vector column. Without it, these changes raise `ConflictError`.

        Raises:
            InvalidError: The sample lacks the key or a feature, or has a column with the name of a score. Or the
                version lacks a class that a column holds, or reads a label of the map.
            ConflictError: The map has another key, or another binding writes one of the score columns.

        Example::

            payments = grid.score_on_write("payments", key="payment_id", model="fraud@champion", sample=frame.head(100))
        """
        return Map(
            complete(
                self._grid.score_on_write(
                    name,
                    key=key,
                    model=model,
                    sample=sample,
                    score=score,
                    mode=mode,
                    deadline=deadline,
                    unstored=unstored,
                    timezone=timezone,
                    force=force,
                )
            )
        )

    def create_map(
        self, name: str, *, timezone: Zone = None, force: bool = False, **arguments: Unpack[MapArguments]
    ) -> Map:
        """Applies `MapSpec(name, **arguments)`, and opens that map: see `apply` and `map`.

        The map's `defined` tells whether it was created, changed or unchanged. A change also comes as a warning.

        Example::

            cards = grid.create_map("cards", key="card", sample=frame)
        """
        return Map(complete(self._grid.create_map(name, timezone=timezone, force=force, **arguments)))

    def sql(
        self,
        statement: str,
        /,
        parameters: Parameters = None,
        *,
        lookups: Lookups = None,
        timezone: Zone = None,
        **values: Any,
    ) -> Query:
        """Builds a `SELECT` over one map. The query runs when you read its result, and SQL errors are raised then.

        Args:
            parameters: The value of each placeholder `:name`: None, a bool, a number, a string, bytes, a time or a
                `timedelta`. NaN becomes null, and times have millisecond precision. A list, a set, an array or a series
                gives the values of `IN (:name)`, or a vector. A numpy array of `float32` is always a vector.
            lookups: Rows whose columns become parameters. With `{"user": ("users", 17)}`, each column of row 17 in
                `users` becomes a parameter `user_COLUMN`. Write a key with an affinity as a pair `(key, affinity)`.
                `{"user": ("clicks.user", "ann")}` gives the present window features of that entity instead.
            timezone: The time zone for naive times among the parameters. A `date` is passed as a string.
            values: More parameters.

        Raises:
            InvalidError: A parameter or the key of a lookup has an unsupported type, or the parameters are too large.

        Example::

            grid.sql("SELECT card, avg(fraud) FROM payments WHERE amount > :min GROUP BY card", min=100).to_pandas()

            best = "SELECT id, predict('ranker', 'prediction') AS s FROM items WHERE id IN (:ids) ORDER BY s DESC"
            grid.sql(best, ids=candidates, lookups={"user": ("users", 17)}).to_list()
        """
        return Query(self._grid.sql(statement, parameters, lookups=lookups, timezone=timezone, **values))

    def duckdb(self, connection: Any = None, *, archive: bool = True) -> Any:
        """A DuckDB connection in which each map that the user may read is a table, for joins, subqueries and windows.

        A query reads the current rows. Embergrid sends only the columns that the query needs, and applies filters that
        compare a column with a constant. NaN arrives as NULL. Call `duckdb` again after you add maps or columns.

        Args:
            connection: A connection or a cursor of your own, which gets the maps as temporary views and is returned.
            archive: Whether the table of a map with an archive has its whole history, with the latest labels. Each scan
                of that table reads the archive. With `False`, it has only the rows in memory.

        Raises:
            ImportError: DuckDB 2.0 is not installed. The extra `duckdb` has it.

        Example::

            totals = "SELECT bank, sum(amount) FROM payments JOIN cards USING (card) WHERE fraud > ? GROUP BY bank"
            grid.duckdb().execute(totals, [0.9]).df()
        """
        from ._duckdb import register_maps

        return register_maps(self, connection, archive)

    def map(self, name: str, *, timezone: Zone = None) -> Map:
        """Opens a map, or raises `NotFoundError`. `timezone` is the zone of naive times in rows and parameters."""
        return Map(complete(self._grid.map(name, timezone=timezone)))

    def maps(self) -> list[str]:
        """The names of all maps."""
        return complete(self._grid.maps())

    def drop_map(self, name: str) -> None:
        """Drops a map with its rows and its bindings, without confirmation."""
        complete(self._grid.drop_map(name))

    def apply(
        self, resources: Declared, *, dry_run: bool = False, force: bool = False, drop: str | Sequence[str] = ()
    ) -> list[Applied]:
        """Creates or changes resources atomically. Resources that you do not mention are left unchanged.

        If you remove a feature from a map's spec, stored rows keep its values, and new rows get null. Adding or
        redefining a feature starts a backfill job, and `Map.backfill` waits for that job. A new or shorter `max_idle`
        can make stored rows expire.

        Args:
            resources: A spec such as a `MapSpec` or a `BindingSpec`, or a list of them. Or the path of a resource file,
                or of a directory of `*.toml` and `*.json` files. Hidden files are skipped. For the directory of an
                `export`, the models and processors that the cluster lacks are deployed first.
            dry_run: Checks everything and reports the outcomes, with their costs and losses, but changes nothing.
            force: Accepts a change that may lose data. You need it to redefine a feature or a computed column on a map
                with rows, or to convert a map with rows between state and events. You need it for a change that
                prevents a rollback of a binding, or that changes the model version behind a vector column. You also
                need it if a source would read records again and could count them twice in rolling features.
            drop: The columns, features or scores to delete with their stored values, each as `"MAP.COLUMN"`.

        Returns:
            The result for each resource, in the order of their dependencies.

        Raises:
            InvalidError: A spec has an error. The message names the resource, and the line in its file or in
                `print(spec)`.
            NotFoundError: A spec refers to a resource that does not exist, or to a model that is not deployed.
            ConflictError: A resource cannot be changed in this way, or only with `force`.

        Example::

            rolling = embergrid.Rolling("card", time="time", features=[embergrid.Count("count_1h", over="1h")])
            grid.apply(embergrid.MapSpec("payments", key="id", sample=frame, rolling=rolling))
        """
        return complete(self._grid.apply(resources, dry_run=dry_run, force=force, drop=drop))

    def spec[S: Spec](self, kind: type[S], name: str) -> S:
        """The definition of a resource, with the defaults filled in. Raises `NotFoundError` if there is none.

        Example::

            binding = grid.spec(embergrid.BindingSpec, "fraud")
            grid.apply(dataclasses.replace(binding, deadline="200ms"))
        """
        return complete(self._grid.spec(kind, name))

    @overload
    def specs(self) -> list[Spec]: ...

    @overload
    def specs[S: Spec](self, kind: type[S]) -> list[S]: ...

    def specs(self, kind: type[Spec] = Spec) -> Sequence[Spec]:
        """The definitions of the resources that the caller may see: of one class, such as `MapSpec`, or of all."""
        return complete(self._grid.specs(kind))

    def export(self, directory: File) -> Exported:
        """Writes the definitions and their model files to a directory, which you can `apply` to another cluster.

        The export identifies model versions by a hash of their content, not by their numbers. Rows, users, identity
        providers, backup schedules and the values of secrets are not exported. An earlier export in the directory is
        replaced; other files are kept. The file `reference.bin` of a model has the features of up to 64 rows of its
        reference data.

        Raises:
            DeniedError: The user lacks the grant `read` on a map that it sees, or `deploy` on a model.
            ConflictError: The export would overwrite a file that is not from an earlier export.
            NotFoundError: The cluster has nothing to export.

        Example::

            production.apply(notebook.export("deliveries").directory)
        """
        return complete(self._grid.export(directory))

    def fetch_model(self, model: str, directory: File) -> list[Path]:
        """Downloads the files of a deployed model version to a directory, and returns their paths.

        The model file comes first. The other files are the reference data, if there is any, and `manifest.toml`. The
        audit log records the call.

        Args:
            model: `name@1`, `name@alias`, or `name` for the highest version.

        Raises:
            DeniedError: The user lacks the grant `deploy` on the model.
            ConflictError: The directory has one of the files already.
        """
        return complete(self._grid.fetch_model(model, directory))

    def get(self, kind: str, name: str) -> Resource:
        """Returns a resource as a dict with `kind`, `name`, `spec` and `status`. Use it to read the status.

        Raises `NotFoundError` if there is none. The method `spec` returns the definition as an object.

        Example::

            grid.get("binding", "fraud")["status"]["model_version"]
        """
        return complete(self._grid.get(kind, name))

    def resources(self, kind: str | None = None) -> list[Resource]:
        """The resources that the caller may see, of one kind or of all."""
        return complete(self._grid.resources(kind))

    def delete(self, kind: str, name: str) -> list[str]:
        """Deletes a resource with its data. Raises `ConflictError` while another resource refers to it.

        Returns a message for each thing that remains, such as the connectors of a deleted user.
        """
        return complete(self._grid.delete(kind, name))

    def deploy_processor(self, name: str, module: File | bytes, *, alias: str | None = None) -> int:
        """Deploys a WebAssembly module, or the file with it, as an entry processor. Returns its version.

        If the highest version has the same module, no version is added.
        """
        return complete(self._grid.deploy_processor(name, module, alias=alias))

    def remove_model(self, model: str) -> list[str]:
        """Removes one version, as `name@2`, or all versions and aliases of `name`. Stored scores stay.

        Returns a message for each thing that remains.

        Raises:
            ConflictError: A binding uses the model, or an alias points to the version that you remove.
        """
        return complete(self._grid.remove_model(model))

    def remove_processor(self, processor: str) -> None:
        """Removes one version of an entry processor, as `name@2`, or all versions and aliases of `name`.

        Raises:
            ConflictError: An unfinished job uses the processor, or an alias points to the version that you remove.
        """
        complete(self._grid.remove_processor(processor))

    def jobs(self) -> list[Job]:
        """The recent jobs on the maps that the caller administers, and its own backtests, oldest first."""
        return complete(self._grid.jobs())

    def job(self, job: int) -> Job:
        """The state and the progress of the job with this id."""
        return complete(self._grid.job(job))

    def wait_for_job(self, job: int) -> Job:
        """Waits until the job with this id has ended or is paused, and returns it, whatever its `state` is."""
        return complete(self._grid.wait_for_job(job))

    def backtest_report(self, job: int) -> Comparison:
        """Waits for the backtest with this job id, and returns its report. It raises as `Binding.backtest` does."""
        return complete(self._grid.backtest_report(job))

    def pause_job(self, job: int) -> Job:
        """Pauses a job."""
        return complete(self._grid.pause_job(job))

    def resume_job(self, job: int) -> Job:
        """Resumes a paused job."""
        return complete(self._grid.resume_job(job))

    def cancel_job(self, job: int) -> Job:
        """Cancels a job. The changes that it has already made are kept."""
        return complete(self._grid.cancel_job(job))

    def binding(self, name: str) -> Binding:
        """Opens a binding for rollouts and reports. Its methods raise `NotFoundError` if it does not exist.

        Example::

            grid.binding("fraud").shadow("payments@2")
        """
        return Binding(self._grid.binding(name))

    def connectors(self) -> list[Resource]:
        """The sources and sinks that the caller may see. Each `status` has `state`, `records_per_second` and `lag`."""
        return complete(self._grid.connectors())

    def connector(self, name: str) -> Resource:
        """Returns a source or a sink, or raises `NotFoundError`. Its `status` includes `error` and `warnings`."""
        return complete(self._grid.connector(name))

    def pause_connector(self, name: str) -> Resource:
        """Stops a source or a sink until it is resumed, and returns it. Raises `NotFoundError` if there is none."""
        return complete(self._grid.pause_connector(name))

    def resume_connector(self, name: str, *, skip: bool = False) -> Resource:
        """Resumes a paused or failed connector, and returns it. With `skip`, it skips records that are missing."""
        return complete(self._grid.resume_connector(name, skip=skip))

    def reset_connector(self, name: str, to: str, *, force: bool = False) -> Resource:
        """Restarts a connector at another position, and returns it.

        Args:
            name: The source or the sink.
            to: ``"earliest"``, ``"latest"``, or a time with its zone such as ``"2027-01-31T08:00:00Z"``.
            force: Resets it even if records may then count twice in rolling features. A PostgreSQL source then also
                loads the events that may have expired or been erased.

        Raises:
            NotFoundError: There is no such connector.
            InvalidError: ``to`` is not a position.
        """
        return complete(self._grid.reset_connector(name, to, force=force))

    def retry_connector(self, name: str, *, force: bool = False) -> dict[str, int]:
        """Sends the dead letters of a source or a sink again.

        Args:
            name: The source or the sink.
            force: Also sends dead letters that may overwrite a newer row, or bring back a removed row.

        Returns:
            Counts of dead letters. `sent` and `filtered` have left the dead-letter queue, while `failed` and `held`
            remain in it. `late` counts the sent events that arrived after newer events, whose features therefore did
            not include them.

        Raises:
            NotFoundError: There is no such connector.
            ConflictError: The sink is not running, or another retry has taken over.
        """
        return complete(self._grid.retry_connector(name, force=force))

    def call(self, name: str, /, **fields: Any) -> dict[str, Any]:
        """Makes an administrative call by its name, such as `"Status"`, and returns its reply as the node sends it.

        The calls and their fields are the operations with the tag `Admin` in a node's `/openapi.json`. To upload files,
        use `apply` or `deploy_processor`.
        """
        return complete(self._grid.call(name, **fields))

    def close(self) -> None:
        """Rejects new calls, waits for row operations in flight, ends subscriptions, and stops the node of `local`."""
        complete(self._grid.close())
        if self._node:
            self._node.stop()

    def __enter__(self) -> Grid:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<embergrid.Grid {self.address}>"
