//! The query parameters, path segments and headers of all HTTP routes but the administrative calls.
//!
//! Each is declared once. The table of routes lists the constants that a route takes, and handlers read
//! values through them. The descriptions, including the doc comments in `query!`, go into the OpenAPI
//! document, and are written for users.

use std::{collections::BTreeMap, marker::PhantomData, num::NonZeroU64, ops::Deref};

use embergrid_base::{row, row::Parameters};
use embergrid_service::IdempotencyKey;
use embergrid_types::{TimeUnit, Timestamp};
use schemars::{JsonSchema, SchemaGenerator};

use super::{route::SchemaFn, rows::Presence};

/// A query parameter or a header.
pub(super) struct Parameter {
    pub(super) name: &'static str,
    pub(super) description: &'static str,
    pub(super) schema: SchemaFn,
}

impl Parameter {
    const fn of<T: JsonSchema>(name: &'static str, description: &'static str) -> Self {
        Parameter { name, description, schema: SchemaGenerator::subschema_for::<T> }
    }
}

/// A query parameter that handlers read as a `T`.
pub(super) struct Typed<T>(Parameter, PhantomData<T>);

impl<T> Deref for Typed<T> {
    type Target = Parameter;

    fn deref(&self) -> &Parameter {
        &self.0
    }
}

/// Declares a constant for each query parameter. `as` names the schema of a type that has none.
macro_rules! query {
    ($($(#[doc = $doc:literal])+ $constant:ident $name:literal: $type:ty $(as $schema:ty)?;)*) => {
        $(pub(super) const $constant: Typed<$type> =
            Typed(Parameter::of::<query!(@first $($schema,)? $type)>($name, concat!($($doc),+)), PhantomData);)*

        /// Every query parameter.
        pub(super) const QUERY: &[Parameter] = &[$($constant.0),*];
    };
    (@first $first:ty $(, $second:ty)?) => { $first };
}

query! {
    /// The part of the key that decides its partition.
    AFFINITY "affinity": String;
    /// Writes only if the row is absent, or present; else a conflict. Takes the grant `read` too.
    IF "if": Presence;
    /// Compare-and-set: a conflict unless the row has this version. Takes the grant `read` too.
    IF_VERSION "if_version": u64;
    /// The row expires after so many milliseconds, in place of the map's `ttl`.
    TTL_MS "ttl_ms": NonZeroU64;
    /// Scores the row even if the write changes nothing that its bindings read. Takes no condition.
    RESCORE "rescore": bool;
    /// Returns the previous row as `old`: null if there was none, and without the grant `read`.
    OLD "old": bool;
    /// The write is given up after so many milliseconds; 0: no deadline.
    DEADLINE_MS "deadline_ms": u32;
    /// The unit of numbers in timestamp columns. Without it they must be plausible as milliseconds
    /// since 1970.
    TIME_UNIT "time_unit": TimeUnit;
    /// True stores new rows of a map with context without reads and scores, until a backfill replays them; it
    /// takes the grant `admin` too. False writes them live. Such a map requires one of them if a row is more
    /// than its lateness old. In a retrieval of features, true treats each event as known at its event time.
    HISTORY "history": bool;
    /// Gives each true label without a time its row's event time plus this delay, such as `7d`, but no later
    /// than now.
    LABEL_DELAY "label_delay": String;
    /// Whether a malformed row fails alone, or rejects the whole batch. The default is true, except for
    /// history.
    SKIP_ERRORS "skip_errors": bool;
    /// The score, if there are several: a column of a map, or an output of a model such as
    /// `probabilities.fraud`.
    SCORE "score": String;
    /// The `entity` of sections of context windows; by default the entity of the rolling features.
    ENTITY "entity": String;
    /// The names of the features, separated by commas; all of the entity by default.
    FEATURES "features": String;
    /// Where the windows end, as RFC 3339; now by default. It must be later than the entity's newest event.
    AT "at": Timestamp as String;
    /// A SQL condition such as `amount > :min`. Without it, every row.
    WHERE "where": String;
    /// The values of the placeholders `:name` in `where`, as a JSON object such as `{"min": 100}`.
    PARAMETERS "parameters": Parameters as BTreeMap<String, row::Parameter>;
    /// The most rows.
    LIMIT "limit": u64;
    /// Counts only the rows that have no score of this binding. Takes no `where`.
    WITHOUT_SCORE "without_score": String;
    /// The age of the oldest write, in milliseconds: at most an hour, and 1,000 by default.
    WINDOW_MS "window_ms": u64;
    /// The most rows: at most 1,000, and 100 by default.
    SIZE "size": usize;
    /// The columns of each row, separated by commas; all by default.
    COLUMNS "columns": String;
    /// Only these kinds of events, separated by commas: `snapshot`, `added`, `updated`, `removed`. Without
    /// it, all.
    KINDS "kinds": String;
    /// Begins with the rows as they are, unless it resumes. The default is true.
    SNAPSHOT "snapshot": bool;
    /// Resumes after the event with this id. The header `Last-Event-ID` takes precedence.
    FROM "from": String;
    /// Checks everything and reports the outcome, but changes nothing.
    DRY_RUN "dry_run": bool;
    /// Accepts a change even if it redefines a feature, a binding can then not be rolled back, another model
    /// version fills a vector column, or the records of a source may count twice in rolling features.
    FORCE "force": bool;
    /// Rejects the request if the resource exists.
    CREATE_ONLY "create_only": bool;
    /// The version's number, where no manifest says it; else the next.
    VERSION "version": u32;
    /// Moves this alias to the version.
    ALIAS "alias": String;
    /// The file name of the part that has reference rows: CSV, JSONL or Parquet.
    REFERENCE "reference": String;
    /// The end of the training data, as a date or in RFC 3339. It overrides the manifest's.
    TRAINED_UNTIL "trained_until": String;
    /// Gives integers of a magnitude from 2^53 on as strings, because JavaScript would round them.
    BIG_INTEGERS_AS_TEXT "big_integers_as_text": bool;
}

/// The name and the description of each path segment. Handlers read them as texts.
pub(super) const SEGMENTS: &[(&str, &str)] = &[
    ("map", "The name of a map."),
    ("key", "By the type of the map's keys: an integer, text or base64."),
    ("entity", "A value of the map's affinity column, or of the entity that the parameter `entity` names."),
    ("binding", "The name of a binding."),
    ("model", "The name of a model. To run it also `name@alias` or `name@1`; else the highest version runs."),
    ("version", "The number of a version, or an alias."),
    ("alias", "The name of an alias."),
    ("file", "`manifest.toml`, or the name of a file that it names."),
    ("kind", "The kind of a resource."),
    ("name", "The name of a resource."),
];

pub(super) const IF_MAP_LAYOUT: Parameter = Parameter::of::<String>(
    "if-map-layout",
    "The `layout` in the status of the map. If the map has another, nothing is done, and the status is 412.",
);

pub(super) const IDEMPOTENCY_HEADERS: &[Parameter] = &[
    Parameter::of::<String>(
        IdempotencyKey::HEADERS[0],
        "Up to 255 visible ASCII characters that make a retry safe: for 5 minutes by default, a repeat by \
         the same user gets the first answer for each row.",
    ),
    Parameter::of::<NonZeroU64>(
        IdempotencyKey::HEADERS[1],
        "For a client that keeps one key and counts its writes from 1: the number of this write, or of a \
         batch's first element.",
    ),
    Parameter::of::<NonZeroU64>(
        IdempotencyKey::HEADERS[2],
        "With `Idempotency-Number`: the client will not repeat a lower number, so the grid drops those \
         answers.",
    ),
];
