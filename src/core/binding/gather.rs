//! Feature extraction, on the path of every scored write. It fills the inputs of a batch one feature at a
//! time.

use std::collections::BTreeMap;

use embergrid_api::resource::binding::Nan;
use embergrid_base::row::{Kind, MAX_ROW_BYTES, RowRef, Scalar, Slot};
use embergrid_catalog::{ElementKind, NullPolicy};
use embergrid_definitions::expr::{BatchRow, Expr, LaneMask, MAX_LANES, Machine, StepBudget};
use embergrid_types::{Error, Key, KeyRef, Result};
use smallvec::SmallVec;

use super::{
    Compiled, Features, Matrix,
    cast::{Element, is_nan},
    codes::Codes,
    compiled::{FeaturePlan, InputPlan, Source},
};

/// Fewer rows run one by one: the scalar machine takes less time for each instruction.
const MIN_VECTOR_ROWS: usize = 3;

impl Compiled {
    /// Appends the features of rows to a batch. Returns the errors of those that are left out, by their index
    /// in `rows`.
    ///
    /// The rows must be read through the schema that the binding was compiled for, whatever schema they were
    /// written under.
    pub fn gather_all(
        &self,
        rows: &[(RowRef<'_>, KeyRef<'_>)],
        out: &mut Features,
    ) -> BTreeMap<usize, Error> {
        let mut errors = BTreeMap::new();
        let mut first = 0;
        while first < rows.len() {
            let chunk = self.first_chunk(&rows[first..]);
            self.gather_chunk(
                chunk,
                out,
                &mut Refusals { alive: LaneMask::all(chunk.len()), first, errors: &mut errors },
            );
            first += chunk.len();
        }
        errors
    }

    /// Appends the features of one row, as [`gather_all`](Self::gather_all) does.
    pub fn gather(&self, row: &RowRef<'_>, key: &Key, out: &mut Features) -> Result<()> {
        self.gather_all(&[(*row, key.payload())], out).remove(&0).map_or(Ok(()), Err)
    }

    /// The rows that run together. Their size bounds the memory for the texts of expressions.
    fn first_chunk<'r, 'a>(&self, rows: &'r [(RowRef<'a>, KeyRef<'a>)]) -> &'r [(RowRef<'a>, KeyRef<'a>)] {
        let max_rows = self.inputs.iter().map(|input| input.program.max_rows()).fold(MAX_LANES, usize::min);
        let mut bytes = 0;
        let fitting = rows.iter().take(max_rows).take_while(|(row, _)| {
            bytes += row.bytes().len();
            bytes <= MAX_ROW_BYTES
        });
        &rows[..Some(fitting.count()).filter(|count| *count >= MIN_VECTOR_ROWS).unwrap_or(1)]
    }

    fn gather_chunk(
        &self,
        rows: &[(RowRef<'_>, KeyRef<'_>)],
        out: &mut Features,
        refusals: &mut Refusals<'_>,
    ) {
        if let Some(other) = rows.iter().map(|(row, _)| row.schema().id()).find(|id| *id != self.schema) {
            let error = Error::internal(format!(
                "the binding `{}` reads schema {}, not {other}",
                self.name, self.schema
            ));
            return (0..rows.len()).for_each(|lane| refusals.add(lane, error.clone()));
        }
        if !self.score_inputs.is_empty() {
            for (lane, (row, _)) in rows.iter().enumerate() {
                self.chain_refusal(*row).into_iter().for_each(|error| refusals.add(lane, error));
            }
        }
        let steps: SmallVec<[_; 2]> = rows.iter().map(|_| StepBudget::for_row()).collect();
        let rows = Vec::from_iter(
            rows.iter().zip(&steps).map(|((row, key), steps)| BatchRow::new(*row, *key, steps)),
        );
        for (plan, matrix) in self.inputs.iter().zip(&mut out.inputs) {
            match rows.len() {
                1 => Input::<1> { binding: self, plan, rows: &rows, refusals }.append_to(matrix),
                _ => Input::<MAX_LANES> { binding: self, plan, rows: &rows, refusals }.append_to(matrix),
            }
        }
        out.rows += rows.len();
        if refusals.alive != LaneMask::all(rows.len()) {
            out.retain(out.rows - rows.len(), |lane| refusals.alive.contains(lane));
        }
    }
}

/// The first error of each row of a chunk.
struct Refusals<'a> {
    /// The rows without one.
    alive: LaneMask,
    /// The index of the chunk's first row.
    first: usize,
    errors: &'a mut BTreeMap<usize, Error>,
}

impl Refusals<'_> {
    #[cold]
    fn add(&mut self, lane: usize, error: Error) {
        self.alive.remove(lane);
        self.errors.entry(self.first + lane).or_insert(error);
    }
}

/// Extracts one input from a chunk of rows. Its methods get the matrix from their feature's first element on.
struct Input<'a, 'r, const LANES: usize> {
    binding: &'a Compiled,
    plan: &'a InputPlan,
    rows: &'a [BatchRow<'a>],
    refusals: &'a mut Refusals<'r>,
}

impl<const LANES: usize> Input<'_, '_, LANES> {
    fn append_to(mut self, matrix: &mut Matrix) {
        match matrix {
            Matrix::F32 { data, .. } => self.fill(data),
            Matrix::F64 { data, .. } => self.fill(data),
            Matrix::I64 { data, .. } => self.fill(data),
            Matrix::I32 { data, .. } => self.fill(data),
            Matrix::Bool { data, .. } => self.fill(data),
            Matrix::Str { data, .. } => self.fill(data),
            Matrix::Bytes { data, .. } => self.fill(data),
        }
    }

    #[inline(never)]
    fn fill<E: Element>(&mut self, data: &mut Vec<E>) {
        let mut at = data.len();
        let mut machine = None;
        let mut entry = 0;
        data.resize(at + self.rows.len() * self.plan.width, E::NAN.unwrap_or_default());
        let schema = self.rows[0].row.schema();
        for feature in &self.plan.features {
            let out = &mut data[at..];
            match if let Source::Category { of, .. } = &feature.source { of } else { &feature.source } {
                Source::Column(column) => match (&feature.source, schema.slot(*column)) {
                    (Source::Column(_), Some(slot)) if slot.kind().is_primitive() => {
                        self.column(feature, *column, slot, out)
                    }
                    _ => self.cells(feature, *column, out),
                },
                Source::Expression(expression) => {
                    let machine = machine.get_or_insert_with(|| Machine::new(&self.plan.program, self.rows));
                    self.expression(feature, (machine, entry, expression), out);
                    entry += 1;
                }
                Source::Vector { column, .. } => {
                    let rows = self.rows;
                    self.vectors(feature, out, |lane| rows[lane].row.value(*column))
                }
                Source::Category { .. } => debug_assert!(false, "categories do not nest"),
            }
            at += feature.width();
        }
    }

    #[inline]
    fn column<E: Element>(&mut self, feature: &FeaturePlan, column: usize, slot: Slot, out: &mut [E]) {
        let rows = self.rows;
        let unusual = match LANES {
            1 => copy_column(slot, &rows[..1], out, 1),
            _ => copy_long_column(slot, rows, out, self.plan.width),
        };
        for lane in unusual {
            out[lane * self.plan.width] =
                self.null_or_nan(feature, lane, E::cast(rows[lane].row.value(column)));
        }
    }

    /// Reads a column with any values.
    #[inline(never)]
    fn cells<E: Element>(&mut self, feature: &FeaturePlan, column: usize, out: &mut [E]) {
        let rows = self.rows;
        self.values(feature, out, |lane| rows[lane].row.value(column));
    }

    #[inline(never)]
    fn expression<E: Element>(
        &mut self,
        feature: &FeaturePlan,
        (machine, entry, expression): (&mut Machine<'_, LANES>, usize, &Expr),
        out: &mut [E],
    ) {
        let output = machine.run(entry, self.refusals.alive);
        for (lane, error) in machine.errors(expression) {
            self.refusals.add(lane, error.within(format_args!("the feature `{}`", feature.name)));
        }
        if let Some(Kind::Vector(_)) = expression.kind() {
            return self.vectors(feature, out, |lane| machine.scalar(output, lane));
        }
        self.values(
            feature,
            out,
            #[inline(always)]
            |lane| machine.scalar(output, lane),
        );
    }

    #[inline(always)]
    fn values<'v, E: Element>(
        &mut self,
        feature: &FeaturePlan,
        out: &mut [E],
        value: impl Fn(usize) -> Scalar<'v>,
    ) {
        let alive = self.refusals.alive;
        let width = self.plan.width;
        match &feature.source {
            Source::Category { codes, .. } => alive.for_each(|lane| {
                out[lane * width] = self.or_refuse(lane, self.category(feature, codes, value(lane)))
            }),
            _ => {
                for lane in alive {
                    out[lane * width] = self.element(feature, lane, value(lane))
                }
            }
        }
    }

    #[inline(always)]
    fn element<E: Element>(&mut self, feature: &FeaturePlan, lane: usize, value: Scalar<'_>) -> E {
        match E::cast(value) {
            Some(element) if !is_nan(value) => element,
            nan => self.null_or_nan(feature, lane, nan),
        }
    }

    /// The element for null, or for a NaN that has been cast to `nan`.
    #[cold]
    #[inline(never)]
    fn null_or_nan<E: Element>(&mut self, feature: &FeaturePlan, lane: usize, nan: Option<E>) -> E {
        match nan {
            _ if !self.refusals.alive.contains(lane) => E::default(),
            None => self.or_refuse(lane, self.null(feature)),
            Some(_) if self.binding.nan == Nan::Reject => self.or_refuse(lane, Err(self.nan(feature))),
            Some(nan) => nan,
        }
    }

    fn or_refuse<E: Element>(&mut self, lane: usize, element: Result<E>) -> E {
        element.map_err(|error| self.refusals.add(lane, error)).unwrap_or_default()
    }

    /// The code of a category: an integer up to 2^24, which floats hold exactly.
    fn category<E: Element>(&self, feature: &FeaturePlan, codes: &Codes, value: Scalar<'_>) -> Result<E> {
        match codes.of(value) {
            _ if value.is_null() || is_nan(value) => self.null(feature),
            Some(code) => Ok(E::from_f32(code as f32)),
            None if codes.unseen_is_missing => self.null(feature),
            None => Err(Error::invalid(format!(
                "the feature `{}` is {value}, a category that the model does not know",
                feature.name
            ))
            .hint(format!("the model `{}` {}", self.binding.model.name, codes.why_unknown()))),
        }
    }

    #[inline(never)]
    fn vectors<'v, E: Element>(
        &mut self,
        feature: &FeaturePlan,
        out: &mut [E],
        value: impl Fn(usize) -> Scalar<'v>,
    ) {
        let len = feature.width();
        for lane in self.refusals.alive {
            let out = &mut out[lane * self.plan.width..][..len];
            match value(lane) {
                Scalar::Vector(vector)
                    if self.binding.nan == Nan::Reject
                        && vector.iter().any(f32::is_nan)
                        && let Some(error) = self.nan_in_vector(feature) =>
                {
                    self.refusals.add(lane, error);
                }
                Scalar::Vector(vector) => {
                    out.iter_mut().zip(vector.iter()).for_each(|(out, element)| *out = E::from_f32(element))
                }
                _ if self.plan.null == NullPolicy::Nan => out.fill(E::from_f32(f32::NAN)),
                _ => {
                    let error = self.incomplete_vector(feature, "is null", "write a vector; a sequence is null until its window has `n` events, unless it has a `pad`");
                    self.refusals.add(lane, error);
                }
            }
        }
    }

    /// The refusal of a vector with NaN. In a sequence NaN stands for null, so an input that takes nulls
    /// takes it. Without a binding, any vector may be a copy of a sequence.
    #[cold]
    fn nan_in_vector(&self, feature: &FeaturePlan) -> Option<Error> {
        let is_sequence = |at| self.binding.sequences.contains(&at);
        if self.binding.is_bound() && !feature.source.columns().into_iter().any(is_sequence) {
            return Some(self.nan(feature));
        }
        let remedy = "give it a number, in a sequence with `coalesce` under `of`";
        (self.plan.null != NullPolicy::Nan)
            .then(|| self.incomplete_vector(feature, "has an element that is NaN", remedy))
    }

    #[cold]
    fn incomplete_vector(&self, feature: &FeaturePlan, fault: &str, remedy: &str) -> Error {
        Error::invalid(format!("the feature `{}` {fault}", feature.name))
            .hint(format!("the model `{}` takes no nulls: {remedy}", self.binding.model.name))
    }

    #[cold]
    fn null<E: Element>(&self, feature: &FeaturePlan) -> Result<E> {
        if let Some(missing) = self.plan.missing.as_deref().and_then(E::from_text) {
            return Ok(missing);
        }
        let nothing = if self.plan.kind == ElementKind::Str { "''" } else { "0" };
        match (self.plan.null, E::NAN) {
            (NullPolicy::Nan, Some(nan)) => Ok(nan),
            _ if !self.binding.is_bound() || self.plan.kind == ElementKind::Bytes => Err(self.required(feature, "null")),
            _ => Err(Error::invalid(format!("the feature `{}` is null", feature.name))
                .hint(format!("the model `{}` takes no nulls: write a value, or give the binding `{}` an expression such as `coalesce({}, {nothing})`", self.binding.model.name, self.binding.name, feature.name))),
        }
    }

    #[cold]
    fn required(&self, feature: &FeaturePlan, found: &str) -> Error {
        Error::invalid(format!("the feature `{}` is {found}", feature.name))
            .hint(format!("the model `{}` needs a value for it", self.binding.model.name))
    }

    #[cold]
    fn nan(&self, feature: &FeaturePlan) -> Error {
        if !self.binding.is_bound() {
            return self.required(feature, "NaN");
        }
        Error::invalid(format!("the feature `{}` is NaN", feature.name)).hint(format!(
            "the binding `{}` refuses NaN: write a number, or set `nan = \"pass\"`",
            self.binding.name
        ))
    }
}

/// Casts a primitive column into every `width`-th element. Returns the lanes that it leaves out, whose values
/// are null or NaN.
#[inline(always)]
fn copy_column<E: Element>(slot: Slot, rows: &[BatchRow<'_>], out: &mut [E], width: usize) -> LaneMask {
    let mut unusual = LaneMask::default();
    slot.scan(
        rows.iter().enumerate().map(|(lane, row)| (row.cells, lane)),
        #[inline(always)]
        |lane, value| match E::cast(value) {
            Some(element) if !is_nan(value) => out[lane * width] = element,
            _ => unusual.insert(lane),
        },
    );
    unusual
}

/// Not inlined, so that the loop keeps its variables in registers.
#[inline(never)]
fn copy_long_column<E: Element>(slot: Slot, rows: &[BatchRow<'_>], out: &mut [E], width: usize) -> LaneMask {
    copy_column(slot, rows, out, width)
}
