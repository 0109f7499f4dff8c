//! From the values of a record to a put, an update or a removal.

use std::ops::Range;

use embergrid_base::row::{
    Builder, Kind, MAX_ROW_BYTES, Patcher, RowRef, Scalar, Schema, SortKey, require_affinity, require_inputs,
    text::set_elements, with_affinity,
};
use embergrid_types::{Error, Key, KeyKind, Result, shown_name};

use super::{
    Decoded, Field, Fields, Mapping, Metadata, Stream, Target, hive,
    origin::{Basis, Operand, Origin, Record, Role},
    time_hint::with_time_hint,
    watch::{Presence, naming_hint},
};
use crate::partition::{RecordOp, Replacement, ReplacementKind};

impl Mapping {
    /// The put or the update, as the source says, that a record stands for; none if `where` drops it. It has
    /// passed all checks of a client's write.
    pub fn write(&self, metadata: &Metadata<'_>, fields: &dyn Fields) -> Result<Option<Decoded>> {
        let record = Record::new(self, metadata, fields).with_role(Role::Written);
        record.passes()?.then(|| record.write()).transpose()
    }

    /// As [`Mapping::write`]; the value in a plain map is `bytes`, the record itself. A dropped upsert still
    /// concerns its row.
    pub fn write_record(
        &self,
        metadata: &Metadata<'_>,
        fields: &dyn Fields,
        bytes: &[u8],
    ) -> Result<Option<Decoded>> {
        let record = Record::new(self, metadata, fields).with_role(Role::Written);
        if !record.passes()? {
            return match self.stream {
                Stream::Upserts if self.puts_events => self.labels_of_dropped(metadata, fields),
                Stream::Upserts => Ok(self.superseded(metadata, fields)),
                _ => Ok(None),
            };
        }
        if self.is_plain() { record.plain(bytes) } else { record.write() }.map(Some)
    }

    /// The record's key and its value of the column `time`, whatever `where` says; none if either is invalid.
    pub fn sort_key(&self, time: usize, metadata: &Metadata<'_>, fields: &dyn Fields) -> Option<SortKey> {
        let record = Record::new(self, metadata, fields);
        let schema = self.schema()?;
        let mut builder = Builder::new(schema);
        for at in schema.affinity().into_iter().chain([time]) {
            record.set(&mut builder, at, self.columns.get(at)?.as_ref()?).ok()?;
        }
        let row = builder.finish_partial().ok()?;
        let row = RowRef::trusted(schema, &row).ok()?;
        let Scalar::Timestamp(time) = row.value(time) else { return None };
        Some(SortKey { time_us: time.as_micros(), key: with_affinity(record.key().ok()?, row).ok()? })
    }

    /// The removal of the record's row, whatever `where` says. Only the key and the affinity are read.
    pub fn remove(&self, metadata: &Metadata<'_>, fields: &dyn Fields) -> Result<Decoded> {
        Record::new(self, metadata, fields).removal()
    }
}

impl<'a> Record<'a> {
    pub(super) fn write(&self) -> Result<Decoded> {
        match &self.mapping.target {
            Target::Put(schema) => self.put(schema),
            Target::Update(schema, patcher) => self.update(schema, patcher),
            Target::Plain => Err(Error::internal("a plain map needs the bytes of the record")),
        }
    }

    pub(super) fn removal(&self) -> Result<Decoded> {
        let mut key = self.key()?;
        if let Some(schema) = self.mapping.schema()
            && let Some(at) = schema.affinity()
            && let Some(origin) = &self.mapping.columns[at]
        {
            let mut builder = Builder::new(schema);
            self.set(&mut builder, at, origin)?;
            key = with_affinity(key, RowRef::trusted(schema, &builder.finish_partial()?)?)?;
        }
        Ok(self.decoded(key, RecordOp::Remove))
    }

    fn decoded(&self, key: Key, op: RecordOp) -> Decoded {
        Decoded { changed_at: self.metadata.time, ..Decoded::new(key, op) }
    }

    /// A replacement of only the labels of a stored row; none if the record has no label, or no valid key.
    /// Its other columns are not read, because they need not be valid outside of `where`.
    pub(super) fn labels(&self) -> Result<Option<Decoded>> {
        let mapping = self.mapping;
        let (Some(schema), Ok(removal)) = (mapping.schema(), self.removal()) else { return Ok(None) };

        let mut builder = Builder::new(schema);
        let mut unchanged = Vec::new();
        let mut has_label = false;
        for (at, origin) in self.origins() {
            if !mapping.labels.contains(&at) {
                unchanged.push(at as u16);
                continue;
            }
            let is_stated = match self.set(&mut builder, at, origin)? {
                Basis::Given => true,
                Basis::Unchanged => false,
                Basis::Default(lacked) | Basis::Absent(lacked) => {
                    mapping.delete_label == Some(at) || self.is_in_document(lacked)
                }
            };
            if is_stated {
                has_label = true;
            } else {
                unchanged.push(at as u16);
            }
        }
        if !has_label {
            return Ok(None);
        }

        let row = builder.finish_partial()?.into();
        let labels = Replacement { row, unchanged, kind: ReplacementKind::Refresh, ..Replacement::default() };
        Ok(Some(Decoded { op: RecordOp::Replace(Box::new(labels)), is_filtered: true, ..removal }))
    }

    fn plain(&self, bytes: &[u8]) -> Result<Decoded> {
        if bytes.len() > MAX_ROW_BYTES {
            return Err(Error::invalid(format!(
                "the value has {} bytes, more than the limit of {MAX_ROW_BYTES}",
                bytes.len()
            )));
        }
        let op = RecordOp::Put(bytes.to_vec().into());
        Ok(Decoded::new(self.key()?, op))
    }

    /// A row with unchanged columns can only replace a stored one.
    fn put(&self, schema: &Schema) -> Result<Decoded> {
        let key = self.key()?;
        let mut builder = Builder::new(schema);
        let mut absent = Vec::new();
        let mut unchanged = Vec::new();
        for (at, origin) in self.origins() {
            match self.set(&mut builder, at, origin)? {
                Basis::Given => {}
                Basis::Unchanged => unchanged.push(at as u16),
                basis @ (Basis::Default(lacked) | Basis::Absent(lacked)) => {
                    self.check_lack(schema, at, basis)?;
                    if self.is_reported_absent(at, lacked) {
                        absent.push(at as u16);
                    }
                }
            }
        }
        let row = builder.finish_partial()?;
        let values = RowRef::trusted(schema, &row)?;
        let key = with_affinity(key, values)?;
        let has_time_in_1970 = self.has_time_in_1970(values);
        let op = match unchanged.is_empty() {
            true => RecordOp::Put(row.into()),
            false => {
                RecordOp::Replace(Box::new(Replacement { row: row.into(), unchanged, ..Default::default() }))
            }
        };
        Ok(Decoded { absent, has_time_in_1970, ..self.decoded(key, op) })
    }

    /// Refuses a put that lacks the field of a column that cannot be null, or that a model reads. For a
    /// model, only a default that the expression states can stand in.
    fn check_lack(&self, schema: &Schema, at: usize, basis: Basis<'_>) -> Result<()> {
        let column = &schema.columns()[at];
        let inputs = &self.mapping.model_inputs;
        let (checked, lacked) = match basis {
            Basis::Absent(lacked) if !column.nullable => (Builder::new(schema).set(at, Scalar::Null), lacked),
            Basis::Absent(lacked) | Basis::Default(lacked @ Operand { is_optional: false, .. })
                if inputs.contains(&at) =>
            {
                (require_inputs(schema, inputs, |input, _| input != at), lacked)
            }
            _ => return Ok(()),
        };
        let formula = self.mapping.columns[at].as_ref().and_then(Origin::formula);
        if formula.is_none() && *lacked.name == *column.name {
            return checked;
        }
        checked.map_err(|_| {
            let reader =
                formula.map(|formula| format!(", which `{}` reads", shown_name(formula.expr.text())));
            Error::invalid(format!(
                "the column `{}` is missing: the record has no `{}`{}",
                column.name,
                lacked.name,
                reader.unwrap_or_default()
            ))
            .hint(
                naming_hint(&lacked.name)
                    .unwrap_or("check the source's `columns`; `coalesce` gives a field a default"),
            )
        })
    }

    fn update(&self, schema: &Schema, patcher: &Patcher) -> Result<Decoded> {
        let key = self.key()?;
        let mut builder = Builder::new(patcher.schema());
        let mut assigned = Vec::new();
        for (at, origin) in self.origins() {
            match self.set(&mut builder, at, origin)? {
                Basis::Given => assigned.push(at),
                Basis::Default(_) if schema.affinity() == Some(at) => assigned.push(at),
                Basis::Default(_) => builder.set(at, Scalar::Null)?,
                Basis::Absent(_) | Basis::Unchanged => {}
            }
        }
        let (key, patch) = patcher.patch(key, &assigned, builder.finish()?)?;
        require_affinity(schema, &key)
            .map_err(|error| error.hint("an update needs the key and the affinity"))?;
        let has_time_in_1970 = self.has_time_in_1970(RowRef::trusted(schema, &patch.values)?);
        Ok(Decoded { has_time_in_1970, ..self.decoded(key, RecordOp::Update(Box::new(patch))) })
    }

    fn origins(&self) -> impl Iterator<Item = (usize, &'a Origin)> {
        self.mapping.columns.iter().enumerate().filter_map(|(at, origin)| Some((at, origin.as_ref()?)))
    }

    /// Whether the partition has to know that the column `at` is null only because the record lacks a field.
    fn is_reported_absent(&self, at: usize, lacked: &Operand) -> bool {
        let mapping = self.mapping;

        // Every record of a row says that the row is not deleted, whether it has a field for that or not.
        if mapping.delete_label == Some(at) || self.is_in_document(lacked) {
            return false;
        }
        mapping.is_expected[at] || (self.is_of_table() && mapping.labels.contains(&at))
    }

    fn is_of_table(&self) -> bool {
        matches!(self.mapping.stream, Stream::Table | Stream::Changes)
    }

    /// Whether a field lies within a table's column. The table then has the value, and its absence means
    /// null.
    fn is_in_document(&self, operand: &Operand) -> bool {
        self.is_of_table() && operand.input().is_some_and(|index| self.mapping.inputs[index].path.len() > 1)
    }

    /// A unit that is too fine moves present times into January 1970. Zero is a common placeholder.
    fn has_time_in_1970(&self, row: RowRef<'_>) -> bool {
        const JANUARY_1970: Range<i64> = 1..31 * 86_400_000;
        let is_early =
            |at: &usize| matches!(row.value(*at), Scalar::Timestamp(time) if JANUARY_1970.contains(&time.0));
        self.mapping.computed_times.iter().any(is_early)
    }

    /// The key, without its affinity.
    pub(super) fn key(&self) -> Result<Key> {
        let Mapping { key, key_name, key_kind, .. } = self.mapping;
        let missing = |lacked: &Operand| {
            Error::invalid(format!("the key is missing: the record has no `{}`", lacked.name)).hint(format!(
                "name the key's field in the source, as in `columns = {{ {key_name} = \"@id\" }}`"
            ))
        };
        match key {
            Origin::Path(operand) => {
                let field =
                    self.get(operand, *key_kind == Some(KeyKind::Bytes))?.ok_or_else(|| missing(operand))?;
                field
                    .into_key(*key_kind)
                    .map_err(|error| error.within(format_args!("field `{}`", operand.name)))
            }
            Origin::Formula(formula) => {
                let key = self.evaluate(formula, |field, basis| match basis {
                    Basis::Absent(lacked) => Err(missing(lacked)),
                    _ => field.into_key(*key_kind),
                });
                key.map_err(|error| error.within(format_args!("`columns.{key_name}`")))
            }
        }
    }

    /// Sets the column `at`, unless its value is absent or unchanged.
    #[inline]
    fn set(&self, builder: &mut Builder<'_>, at: usize, origin: &'a Origin) -> Result<Basis<'a>> {
        let column = &builder.schema().columns()[at];
        match origin {
            Origin::Path(operand) => match self.get(operand, column.kind == Kind::Bytes)? {
                Some(Field::Unchanged) => Ok(Basis::Unchanged),
                Some(field) => {
                    self.watch(operand, || Presence::of(Some(&field)));
                    if let Err(error) = field.set(builder, at) {
                        let day = hive::date(self.metadata.topic, &operand.name, &field)
                            .filter(|_| column.kind == Kind::Timestamp);
                        let day = day.ok_or_else(|| with_time_hint(error, column, &operand.name, &field))?;
                        builder.set(at, Scalar::Timestamp(day))?;
                    }
                    Ok(Basis::Given)
                }
                None => {
                    let cells =
                        operand.input().and_then(|index| self.fields.elements(&self.mapping.inputs[index]));
                    self.watch(operand, || if cells.is_some() { Presence::Value } else { Presence::Absent });
                    match cells {
                        Some(cells) => set_elements(builder, at, cells).map(|()| Basis::Given),
                        None => Ok(Basis::Absent(operand)),
                    }
                }
            },
            Origin::Formula(formula) => {
                let text = formula.expr.text();
                let basis = self.evaluate(formula, |field, basis| match basis {
                    Basis::Absent(_) | Basis::Unchanged => Ok(basis),
                    Basis::Given | Basis::Default(_) => {
                        field.set(builder, at).map(|()| basis).map_err(|error| {
                            with_time_hint(error, column, text, &field)
                                .within(format_args!("the result of `{}`", shown_name(text)))
                        })
                    }
                });
                basis.map_err(|error| error.within(format_args!("`columns.{}`", column.name)))
            }
        }
    }
}
