//! The value of a path or an expression in one record.

use std::{slice, sync::Arc};

use embergrid_base::row::Scalar;
use embergrid_definitions::expr::{Argument, RecordExpr, StepBudget, Value};
use embergrid_types::{Error, Result, shown_name};

use super::{
    Field, Fields, Input, Mapping, Metadata, Part, hive,
    watch::{Gaps, Presence},
};

/// The origin of the key or of a column.
pub(super) enum Origin {
    /// A bare path, which needs no evaluation.
    Path(Operand),
    Formula(Box<Formula>),
}

/// An expression, with an operand for each of its fields.
pub(super) struct Formula {
    pub(super) expr: RecordExpr,
    pub(super) operands: Vec<Operand>,
    /// See [`RecordExpr::field_groups`].
    pub(super) groups: Vec<usize>,
    /// Whether the formula gives the key or the affinity. Without one of their parts, different records would
    /// share a row.
    pub(super) is_key: bool,
}

/// One path that an origin reads.
pub(super) struct Operand {
    /// The path as messages show it.
    pub(super) name: Arc<str>,
    pub(super) place: Place,
    /// Whether the operand's expression provides for its absence.
    pub(super) is_optional: bool,
    /// Present if the operand is watched.
    pub(super) gaps: Option<Arc<Gaps>>,
}

/// The place of an operand in a record.
pub(super) enum Place {
    /// The field at this index of [`Mapping::inputs`].
    Input(usize),
    Metadata(Part, Input),
}

/// The basis that a record gives to the value of an origin. An operand is a field that the record lacks.
#[derive(Clone, Copy)]
pub(super) enum Basis<'m> {
    Given,
    /// The value is not null, although the record has none of the fields that were read.
    Default(&'m Operand),
    Absent(&'m Operand),
    /// All its fields are [unchanged](Field::Unchanged).
    Unchanged,
}

/// A record, as a mapping reads it.
pub(super) struct Record<'a> {
    pub(super) mapping: &'a Mapping,
    pub(super) metadata: &'a Metadata<'a>,
    pub(super) fields: &'a dyn Fields,
    role: Role,
    steps: StepBudget,
}

/// The purpose for which a record is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The row to write. Its fields are watched.
    Written,
    /// Any other reading of a whole row.
    Whole,
    /// A reading in which an absent field decides nothing: it may be misspelt or renamed.
    Strict,
    /// Only the key of a row. Absent and null fields say nothing about that row.
    Partial,
}

impl Formula {
    /// Notes the fields that an evaluation has read. Those of one `COALESCE` count as the best of them.
    fn watch(
        &self,
        fields: &[Option<Field<'_>>],
        read: impl Iterator<Item = usize> + Clone,
        value: &Value<'_>,
    ) {
        let presence = |at: usize| Presence::of(fields[at].as_ref());
        for at in read.clone() {
            let Operand { gaps: Some(gaps), is_optional, .. } = &self.operands[at] else { continue };
            if presence(at) == Presence::Value {
                gaps.note(Presence::Value);
                continue;
            }
            // Other fields have decided the condition, so the record may be of another kind.
            let is_needless = matches!(value, Value::Bool(_))
                && read.clone().any(|other| presence(other) == Presence::Value);
            if *is_optional || !is_needless {
                let group = read.clone().filter(|other| self.groups[*other] == self.groups[at]);
                gaps.note(group.map(presence).fold(Presence::Absent, Presence::max));
            }
        }
    }
}

impl Origin {
    pub(super) fn operands_mut(&mut self) -> &mut [Operand] {
        match self {
            Origin::Path(operand) => slice::from_mut(operand),
            Origin::Formula(formula) => &mut formula.operands,
        }
    }

    pub(super) fn operands(&self) -> &[Operand] {
        match self {
            Origin::Path(operand) => slice::from_ref(operand),
            Origin::Formula(formula) => &formula.operands,
        }
    }

    pub(super) fn formula(&self) -> Option<&Formula> {
        if let Origin::Formula(formula) = self { Some(formula) } else { None }
    }
}

impl Operand {
    pub(super) fn input(&self) -> Option<usize> {
        if let Place::Input(index) = self.place { Some(index) } else { None }
    }

    pub(super) fn part(&self) -> Part {
        if let Place::Metadata(part, _) = self.place { part } else { Part::Value }
    }
}

impl<'a> Record<'a> {
    pub(super) fn new(mapping: &'a Mapping, metadata: &'a Metadata<'a>, fields: &'a dyn Fields) -> Self {
        Record { mapping, metadata, fields, role: Role::Whole, steps: StepBudget::for_row() }
    }

    /// A record that has only the key of a row.
    pub(super) fn partial(mapping: &'a Mapping, metadata: &'a Metadata<'a>, fields: &'a dyn Fields) -> Self {
        Record::new(mapping, metadata, fields).with_role(Role::Partial)
    }

    pub(super) fn with_role(self, role: Role) -> Self {
        Record { role, ..self }
    }

    /// Notes the state of a bare path.
    #[inline]
    pub(super) fn watch(&self, operand: &Operand, presence: impl FnOnce() -> Presence) {
        if let (Some(gaps), Role::Written) = (&operand.gaps, self.role) {
            gaps.note(presence());
        }
    }

    /// Whether the source's `where` is true. Fails also if the record does not have enough of its row to
    /// tell.
    #[inline]
    pub(super) fn passes(&self) -> Result<bool> {
        let Some(filter) = &self.mapping.filter else { return Ok(true) };
        let passes = self.evaluate(filter, |field, basis| match basis {
            Basis::Unchanged => Err(undisclosed(filter)),
            _ => Ok(field == Field::Scalar(Scalar::Bool(true))),
        });
        passes.map_err(|error| error.within("`where`"))
    }

    /// The field of an operand; none if the record does not have it.
    #[inline(always)]
    pub(super) fn get(&self, operand: &Operand, wants_bytes: bool) -> Result<Option<Field<'a>>> {
        let input = match &operand.place {
            Place::Input(index) => &self.mapping.inputs[*index],
            Place::Metadata(part, input) => return self.metadata.get(*part, input, wants_bytes),
        };
        match self.fields.get(input) {
            Ok(None) if self.mapping.nested_files.is_some() => {
                Ok(hive::partition(self.metadata.topic, &input.name))
            }
            field => field,
        }
    }

    /// Passes the value of a formula to `take`. An absent field reads as null, and a text converts as a cell
    /// of CSV does.
    pub(super) fn evaluate<T>(
        &self,
        formula: &'a Formula,
        take: impl FnOnce(Field<'_>, Basis<'a>) -> Result<T>,
    ) -> Result<T> {
        let fields =
            formula.operands.iter().map(|operand| Ok(self.get(operand, false)?.map(Field::flattened)));
        let fields = fields.collect::<Result<Vec<_>>>()?;
        let arguments = Vec::from_iter(fields.iter().map(|field| {
            let value =
                field.as_ref().map_or((self.role != Role::Strict).then_some(Scalar::Null), Field::as_scalar);
            Argument::new(value.filter(|value| !(self.role == Role::Partial && value.is_null())))
        }));
        let Some(value) = formula.expr.eval(&arguments, &self.steps)? else {
            let is_unchanged = fields.iter().all(|field| matches!(field, Some(Field::Unchanged)));
            return if is_unchanged {
                take(Field::Unchanged, Basis::Unchanged)
            } else {
                Err(undisclosed(formula))
            };
        };
        let read = || (0..fields.len()).filter(|at| arguments[*at].is_read());
        if self.role == Role::Written {
            formula.watch(&fields, read(), &value);
        }
        let is_null = |at: &usize| fields[*at].as_ref().is_none_or(Field::is_null);
        if formula.is_key
            && value != Value::Null
            && let Some(at) = read().filter(is_null).find(|at| !formula.operands[*at].is_optional)
        {
            let name = &formula.operands[at].name;
            return Err(Error::invalid(format!(
                "the record has no value of `{name}`, which identifies its row"
            ))
            .hint("`coalesce` gives an optional part a default"));
        }
        let lacks_all = read().all(|at| fields[at].is_none());
        let lacked = read().filter(|at| fields[*at].is_none()).map(|at| &formula.operands[at]);
        let basis = match lacked.min_by_key(|operand| operand.is_optional) {
            Some(operand) if value == Value::Null && (lacks_all || !operand.is_optional) => {
                Basis::Absent(operand)
            }
            Some(operand) if lacks_all => Basis::Default(operand),
            _ => Basis::Given,
        };
        match value.scalar() {
            Scalar::Str(text) => take(Field::Text(text.into()), basis),
            scalar => take(Field::Scalar(scalar), basis),
        }
    }
}

fn undisclosed(formula: &Formula) -> Error {
    Error::invalid(format!("`{}` needs a field that the change leaves out", shown_name(formula.expr.text())))
        .hint("let the origin send whole rows: in PostgreSQL, with REPLICA IDENTITY FULL")
}
