//! PURE: maps the fields of a record to the key and the columns of a row.
//!
//! The connectors parse a record, and show it here as [`Fields`]. So all encodings and all systems share one
//! set of rules, and the simulator can run them without any I/O.
//!
//! | module | subject |
//! |---|---|
//! | `field`, `path`, `metadata`, `hive` | the values of a record, and the paths that lead to them |
//! | `decoded` | the write that a record becomes |
//! | `watch` | finds the fields that records never have |
//! | `plan` | compiles a source's `where`, `columns` and `set` against its map |
//! | `origin` | the value of a path or an expression in one record |
//! | `write` | from those values to a put, an update or a removal |
//! | `change` | the writes that follow an insert, an update or a delete at the origin |
//! | `update` | those of an update, by which a row may enter `where`, leave it, or get another key |
//! | `dropped` | the effect that a record which `where` drops has on its stored row |
//! | `time_hint` | the expression that would read a refused time |

mod change;
mod decoded;
mod dropped;
mod field;
pub mod hive;
mod metadata;
mod origin;
mod path;
mod plan;
mod time_hint;
mod update;
mod watch;
mod write;

use std::sync::Arc;

use embergrid_base::row::{Kind, Patcher, Scalar, Schema};
use embergrid_catalog::DeleteEffect;
use embergrid_definitions::expr::{Part, Step};
use embergrid_types::{Error, KeyKind, Result, shown_name};

use self::origin::{Formula, Operand, Origin};
pub use self::{
    change::{Change, Old, Writes},
    decoded::{Decoded, MAX_RECORD_BYTES, check_size, too_long},
    field::{Field, Fields, NoFields},
    metadata::Metadata,
    path::{Input, Name, in_text, json_object},
    watch::FieldWatch,
};

/// The filter of a source, and the origins of the key and of each column of its map.
pub struct Mapping {
    inputs: Vec<Input>,
    filter: Option<Formula>,
    key: Origin,
    key_name: String,
    key_kind: Option<KeyKind>,
    /// The origin of each column that clients write, by the column's index; none if `set` leaves it out.
    columns: Vec<Option<Origin>>,
    /// For each of `columns`, whether the status should warn when no record has its fields.
    is_expected: Vec<bool>,
    model_inputs: Vec<usize>,
    /// The columns of the labels and of their times.
    labels: Vec<usize>,
    /// The column of the source's `delete_label`.
    delete_label: Option<usize>,
    /// The columns of times that expressions compute, perhaps with the wrong unit.
    computed_times: Vec<usize>,
    /// The glob pattern of a source of files, if they can be in directories, and so in hive partitions.
    nested_files: Option<String>,
    /// Whether an event may have expired, so that a later record of its key would be a new one.
    pub events_outlive_rows: bool,
    /// Whether the source puts the rows of an event map.
    pub puts_events: bool,
    /// The effect of a delete at the origin.
    pub deletes: DeleteEffect,
    watch: Arc<FieldWatch>,
    stream: Stream,
    target: Target,
}

/// The nature of a source's records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stream {
    Records,
    /// Each record supersedes the last one of its `@key`.
    Upserts,
    /// The changes of a table, in an envelope.
    Changes,
    /// The rows of a table whose columns were checked.
    Table,
}

/// The write that a record becomes.
enum Target {
    Plain,
    Put(Arc<Schema>),
    Update(Arc<Schema>, Patcher),
}

impl Mapping {
    /// The fields that it reads, without metadata.
    pub fn inputs(&self) -> &[Input] {
        &self.inputs
    }

    /// Whether the row's key is made of fields of the record, and not of its metadata alone.
    pub fn is_key_a_field(&self) -> bool {
        self.inputs_of(&self.key).next().is_some()
    }

    /// The fields of the key, without those of the affinity.
    pub fn id_inputs(&self) -> impl Iterator<Item = &Input> {
        self.inputs_of(&self.key)
    }

    /// Whether it needs the `@key` of records.
    pub fn reads_key(&self) -> bool {
        self.reader_of(Part::Key).is_some() || (self.stream == Stream::Upserts && self.filter.is_some())
    }

    /// The name of the key or of a column that reads this part of records, or else `where` if that does.
    pub fn reader_of(&self, part: Part) -> Option<&str> {
        let columns = self.schema().map_or(&[][..], Schema::columns).iter().zip(&self.columns);
        let columns =
            columns.filter_map(|(column, origin)| Some((column.name.as_str(), origin.as_ref()?.operands())));
        let filter = self.filter.iter().map(|filter| ("where", filter.operands.as_slice()));
        let mut readers =
            [(self.key_name.as_str(), self.key.operands())].into_iter().chain(columns).chain(filter);
        readers
            .find(|(_, operands)| operands.iter().any(|operand| operand.part() == part))
            .map(|(name, _)| name)
    }

    /// Whether the lack of an input deserves a warning.
    pub fn warns_without(&self, input: &Input) -> bool {
        let expected = self
            .columns
            .iter()
            .zip(&self.is_expected)
            .filter_map(|(origin, is_expected)| origin.as_ref().filter(|_| *is_expected));
        self.is_operand(input)
            || expected.flat_map(|origin| self.inputs_of(origin)).any(|read| read.index == input.index)
    }

    /// The fields of the key and the affinity.
    pub fn key_inputs(&self) -> impl Iterator<Item = &Input> {
        let affinity = self.schema().and_then(Schema::affinity).and_then(|at| self.columns[at].as_ref());
        [&self.key].into_iter().chain(affinity).flat_map(|origin| self.inputs_of(origin))
    }

    /// The fields that [`Mapping::sort_key`] reads.
    pub fn sort_inputs(&self, time: usize) -> impl Iterator<Item = &Input> {
        let time = self.columns.get(time).into_iter().flatten();
        self.key_inputs().chain(time.flat_map(|origin| self.inputs_of(origin)))
    }

    /// The fields that decide which rows the map has: those of key, affinity and `where`.
    pub fn selecting_inputs(&self) -> impl Iterator<Item = &Input> {
        self.key_inputs().chain(self.filter_inputs())
    }

    /// The fields of `where`.
    pub fn filter_inputs(&self) -> impl Iterator<Item = &Input> {
        let operands = self.filter.iter().flat_map(|filter| &filter.operands);
        operands.filter_map(|operand| Some(&self.inputs[operand.input()?]))
    }

    /// The fields of the column of this name.
    pub fn column_inputs<'m>(&'m self, name: &str) -> impl Iterator<Item = &'m Input> + use<'m> {
        let origin = self.schema().and_then(|schema| self.columns.get(schema.column(name)?)?.as_ref());
        origin.into_iter().flat_map(|origin| self.inputs_of(origin))
    }

    /// Whether its source puts rows, and does not only set columns.
    pub(crate) fn is_put(&self) -> bool {
        !matches!(self.target, Target::Update(..))
    }

    /// Whether its map has no columns, and stores a record as it is.
    pub fn is_plain(&self) -> bool {
        matches!(self.target, Target::Plain)
    }

    /// The types of the columns that read an input as it is.
    pub fn kinds(&self, input: &Input) -> impl Iterator<Item = Kind> {
        let columns = self.columns.iter().zip(self.schema().map_or(&[][..], Schema::columns));
        columns
            .filter(|(origin, _)| matches!(origin, Some(Origin::Path(operand)) if operand.input() == Some(input.index)))
            .map(|(_, column)| column.kind)
    }

    /// Whether an expression computes with an input.
    pub fn is_operand(&self, input: &Input) -> bool {
        let formulas =
            self.columns.iter().flatten().chain([&self.key]).filter_map(Origin::formula).chain(&self.filter);
        formulas.flat_map(|formula| &formula.operands).any(|operand| operand.input() == Some(input.index))
    }

    /// The value of an optional field that is not set, in an encoding without null: an update leaves its
    /// column alone.
    pub fn unset(&self) -> Option<Field<'static>> {
        self.is_put().then_some(Field::Scalar(Scalar::Null))
    }

    /// Whether a table, a pattern or a message type must have an input: it is required, and no hive partition
    /// can give it.
    pub fn expects(&self, input: &Input) -> bool {
        input.is_required
            && !self.nested_files.as_ref().is_some_and(|pattern| hive::may_have(pattern, &input.name))
    }

    /// Whether the file at this path must have an input.
    pub fn expects_in(&self, path: &str, input: &Input) -> bool {
        input.is_required && hive::partition(path, &input.name).is_none()
    }

    /// Refuses the file at `path` if it lacks an input, and has one of these `names` that differs from it
    /// only in case and that nothing reads.
    pub fn check_case<'n>(
        &self,
        path: &str,
        lacked: &Input,
        mut names: impl Iterator<Item = &'n str>,
    ) -> Result<()> {
        if hive::partition(path, &lacked.name).is_some() {
            return Ok(());
        }
        let is_read = |name: &str| self.inputs.iter().any(|input| input.name == name);
        let Some(name) = names.find(|name| name.eq_ignore_ascii_case(&lacked.name) && !is_read(name)) else {
            return Ok(());
        };
        Err(Error::invalid(format!(
            "the file has `{}` in place of `{}`",
            shown_name(name),
            shown_name(&lacked.name)
        ))
        .hint("rename it, or read it by the source's `columns`; `coalesce` takes either spelling"))
    }

    /// Looks up each input in `owner`, such as the header of the file at `path`. Fails if it lacks one that
    /// is expected there.
    pub fn resolve<T>(
        &self,
        owner: &str,
        path: Option<&str>,
        find: impl Fn(&Input) -> Option<T>,
    ) -> Result<Vec<Option<T>>> {
        let resolve = |input: &Input| match find(input) {
            None if path.map_or_else(|| self.expects(input), |path| self.expects_in(path, input)) => {
                Err(Error::invalid(format!("{owner} has no field `{}`", shown_name(&input.name)))
                    .hint("add it, or name the right field in the source's `columns` or `where`"))
            }
            found => Ok(found),
        };
        self.inputs.iter().map(resolve).collect()
    }

    fn inputs_of<'m>(&'m self, origin: &'m Origin) -> impl Iterator<Item = &'m Input> {
        origin.operands().iter().filter_map(Operand::input).map(|index| &self.inputs[index])
    }

    fn schema(&self) -> Option<&Schema> {
        match &self.target {
            Target::Plain => None,
            Target::Put(schema) | Target::Update(schema, _) => Some(schema),
        }
    }
}
