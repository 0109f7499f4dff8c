//! Feature extraction: turns packed rows into the input matrices of a model, as planned in a [`Compiled`]
//! binding, which ties that model to the columns of a map. It is on the path of every scored write.
//!
//! The rows are processed in *chunks* of up to [`MAX_LANES`], and the index of a row in its chunk is its
//! *lane*. A chunk is filled one feature at a time, not one row at a time, so that the branches on a
//! feature's type and the dispatch of an expression's instructions are paid once for all its rows.
//!
//! NaN is treated as null, as in SQL and in data frames. So `0.0 / 0` reaches a model that takes missing
//! values, just as it did in training, unless the binding has `nan = "reject"`.
//!
//! A row is *rejected* if the model cannot take it: a feature is null or NaN where that is not allowed, an
//! expression fails, or a category is unknown. That does not fail the other rows. The rejected row keeps its
//! place in the matrices until the chunk is complete, and is then removed.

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
    compiled::{Computation, FeaturePlan, InputPlan},
};

/// The fewest rows that are processed as one chunk. Fewer rows run one by one, because a [`Machine`], the
/// interpreter of expressions, takes less time for each instruction if it has a single lane.
const MIN_VECTOR_ROWS: usize = 3;

impl Compiled {
    /// Appends the features of rows to a batch. Rejected rows are left out, and their errors are returned by
    /// their index in `rows`.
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
            let mut rejections = Rejections { alive: LaneMask::all(chunk.len()), first, errors: &mut errors };
            self.gather_chunk(chunk, out, &mut rejections);
            first += chunk.len();
        }
        errors
    }

    /// Appends the features of one row, as [`gather_all`](Self::gather_all) does.
    pub fn gather(&self, row: &RowRef<'_>, key: &Key, out: &mut Features) -> Result<()> {
        let mut errors = self.gather_all(&[(*row, key.payload())], out);
        match errors.remove(&0) {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// The leading rows that are processed together: at least one.
    ///
    /// The texts that expressions compute for a chunk are all in memory at once. To bound them, the rows of a
    /// chunk are together no larger than a single row may be.
    fn first_chunk<'r, 'a>(&self, rows: &'r [(RowRef<'a>, KeyRef<'a>)]) -> &'r [(RowRef<'a>, KeyRef<'a>)] {
        let max_rows = self.inputs.iter().map(|input| input.program.max_rows()).fold(MAX_LANES, usize::min);

        let mut fitting = 0;
        let mut bytes = 0;
        for (row, _) in rows.iter().take(max_rows) {
            bytes += row.bytes().len();
            if bytes > MAX_ROW_BYTES {
                break;
            }
            fitting += 1;
        }

        let len = if fitting >= MIN_VECTOR_ROWS { fitting } else { 1 };
        &rows[..len]
    }

    fn gather_chunk(
        &self,
        rows: &[(RowRef<'_>, KeyRef<'_>)],
        out: &mut Features,
        rejections: &mut Rejections<'_>,
    ) {
        // In a row of another schema, the binding's column indices could refer to other values.
        if let Some(other) = rows.iter().map(|(row, _)| row.schema().id()).find(|id| *id != self.schema) {
            let error = Error::internal(format!(
                "the binding `{}` reads schema {}, not {other}",
                self.name, self.schema
            ));
            for lane in 0..rows.len() {
                rejections.add(lane, error.clone());
            }
            return;
        }

        // A model that reads the score of another model rejects the rows that lack it.
        if !self.score_inputs.is_empty() {
            for (lane, (row, _)) in rows.iter().enumerate() {
                if let Some(error) = self.chain_rejection(*row) {
                    rejections.add(lane, error);
                }
            }
        }

        // A stored row has null in place of an unstored value, which a model must not take for a missing one.
        if self.reads_unstored() {
            for (lane, (row, _)) in rows.iter().enumerate() {
                if let Some(error) = self.unstored_rejection(*row) {
                    rejections.add(lane, error);
                }
            }
        }

        // Each row has its own budget for the work of its expressions.
        let budgets: SmallVec<_, 2> = rows.iter().map(|_| StepBudget::for_row()).collect();
        let rows: Vec<_> =
            rows.iter().zip(&budgets).map(|((row, key), steps)| BatchRow::new(*row, *key, steps)).collect();
        for (plan, matrix) in self.inputs.iter().zip(&mut out.inputs) {
            match rows.len() {
                1 => Input::<1> { binding: self, plan, rows: &rows, rejections }.append_to(matrix),
                _ => Input::<MAX_LANES> { binding: self, plan, rows: &rows, rejections }.append_to(matrix),
            }
        }
        out.rows += rows.len();

        if rejections.alive != LaneMask::all(rows.len()) {
            out.retain(out.rows - rows.len(), |lane| rejections.alive.contains(lane));
        }
    }
}

/// The rejected rows of a chunk. Only the first error of each row is kept.
struct Rejections<'a> {
    /// The lanes whose rows have not been rejected.
    alive: LaneMask,
    /// The index of the chunk's first row among all rows of the call.
    first: usize,
    /// The errors of all chunks, by the index of their row.
    errors: &'a mut BTreeMap<usize, Error>,
}

impl Rejections<'_> {
    #[cold]
    fn add(&mut self, lane: usize, error: Error) {
        self.alive.remove(lane);
        self.errors.entry(self.first + lane).or_insert(error);
    }
}

/// Extracts one input of the model from a chunk of at most `LANES` rows.
///
/// The methods that write a feature get the matrix as `out`, from the feature's element in the chunk's first
/// row on. The matrix is in row-major order, so the element of a lane is `out[lane * plan.width]`.
struct Input<'a, 'r, const LANES: usize> {
    binding: &'a Compiled,
    plan: &'a InputPlan,
    rows: &'a [BatchRow<'a>],
    rejections: &'a mut Rejections<'r>,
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

    /// Appends a matrix row for each row of the chunk, and writes all features into them.
    #[inline(never)]
    fn fill<E: Element>(&mut self, data: &mut Vec<E>) {
        let mut feature_start = data.len();
        data.resize(feature_start + self.rows.len() * self.plan.width, E::NAN.unwrap_or_default());

        // The machine is set up only if a feature has an expression. Its program has an entry point for each
        // such feature, in order.
        let mut machine = None;
        let mut entry = 0;

        let schema = self.rows[0].row.schema();
        for feature in &self.plan.features {
            let out = &mut data[feature_start..];

            // A category is read like any other value, and `write_scalars` then translates it to its code.
            let values: &Computation = match &feature.source {
                Computation::Category { of, .. } => of,
                source => source,
            };
            match values {
                Computation::Column(column) => match (&feature.source, schema.slot(*column)) {
                    (Computation::Column(_), Some(slot)) if slot.kind().is_primitive() => {
                        self.write_primitive_column(feature, *column, slot, out)
                    }
                    _ => self.write_any_column(feature, *column, out),
                },
                Computation::Expression(expression) => {
                    let machine = machine.get_or_insert_with(|| Machine::new(&self.plan.program, self.rows));
                    self.write_expression(feature, machine, entry, expression, out);
                    entry += 1;
                }
                Computation::Vector { column, .. } => {
                    let rows = self.rows;
                    self.write_vectors(feature, out, |lane| rows[lane].row.value(*column))
                }
                Computation::List { of, .. } => match &**of {
                    Computation::Column(column) => {
                        let rows = self.rows;
                        self.write_lists(feature, out, |lane| rows[lane].row.value(*column))
                    }
                    Computation::Expression(expression) => {
                        let machine =
                            machine.get_or_insert_with(|| Machine::new(&self.plan.program, self.rows));
                        self.write_expression(feature, machine, entry, expression, out);
                        entry += 1;
                    }
                    _ => debug_assert!(false, "a list comes from a column or an expression"),
                },
                Computation::Category { .. } => debug_assert!(false, "categories do not nest"),
            }
            feature_start += feature.width();
        }
    }

    /// The fast path, for a column of numbers, bools or timestamps that needs no codes. A tight loop copies
    /// the ordinary values, and leaves nulls and NaNs to a second one.
    #[inline]
    fn write_primitive_column<E: Element>(
        &mut self,
        feature: &FeaturePlan,
        column: usize,
        slot: Slot,
        out: &mut [E],
    ) {
        let rows = self.rows;
        let skipped = match LANES {
            1 => copy_column(slot, &rows[..1], out, 1),
            _ => copy_long_column(slot, rows, out, self.plan.width),
        };
        for lane in skipped {
            out[lane * self.plan.width] = self.null_or_nan(feature, lane, rows[lane].row.value(column));
        }
    }

    /// The general path, for a column of any scalar type.
    #[inline(never)]
    fn write_any_column<E: Element>(&mut self, feature: &FeaturePlan, column: usize, out: &mut [E]) {
        let rows = self.rows;
        self.write_scalars(feature, out, |lane| rows[lane].row.value(column));
    }

    /// Evaluates `expression`, which begins at `entry` of the machine's program. It rejects the rows on which
    /// the expression fails.
    #[inline(never)]
    fn write_expression<E: Element>(
        &mut self,
        feature: &FeaturePlan,
        machine: &mut Machine<'_, LANES>,
        entry: usize,
        expression: &Expr,
        out: &mut [E],
    ) {
        let output = machine.run(entry, self.rejections.alive);
        for (lane, error) in machine.errors(expression) {
            self.rejections.add(lane, error.within(format_args!("the feature `{}`", feature.name)));
        }

        match expression.kind() {
            Some(Kind::Vector(_)) => self.write_vectors(feature, out, |lane| machine.scalar(output, lane)),
            Some(Kind::List(_)) => self.write_lists(feature, out, |lane| machine.scalar(output, lane)),
            _ => self.write_scalars(
                feature,
                out,
                #[inline(always)]
                |lane| machine.scalar(output, lane),
            ),
        }
    }

    /// Writes a feature with one element, for each row that has not been rejected. `value` gives the value of
    /// a lane.
    #[inline(always)]
    fn write_scalars<'v, E: Element>(
        &mut self,
        feature: &FeaturePlan,
        out: &mut [E],
        value: impl Fn(usize) -> Scalar<'v>,
    ) {
        let alive = self.rejections.alive;
        let width = self.plan.width;
        if let Computation::Category { codes, .. } = &feature.source {
            for lane in alive {
                let code = self.category_code(feature, codes, value(lane));
                out[lane * width] = self.or_reject(lane, code);
            }
        } else {
            for lane in alive {
                out[lane * width] = self.element(feature, lane, value(lane));
            }
        }
    }

    #[inline(always)]
    fn element<E: Element>(&mut self, feature: &FeaturePlan, lane: usize, value: Scalar<'_>) -> E {
        match E::cast(value) {
            Some(element) if !is_nan(value) => element,
            _ => self.null_or_nan(feature, lane, value),
        }
    }

    /// The element for a value that is null or NaN, which may reject its row.
    #[cold]
    #[inline(never)]
    fn null_or_nan<E: Element>(&mut self, feature: &FeaturePlan, lane: usize, value: Scalar<'_>) -> E {
        // The fast path also reads the rows that are rejected already. They need no second error.
        if !self.rejections.alive.contains(lane) {
            return E::default();
        }

        let element = self.null_element(feature, value);
        self.or_reject(lane, element)
    }

    /// Returns the element, or rejects the lane's row with the error and returns a placeholder.
    fn or_reject<E: Element>(&mut self, lane: usize, element: Result<E>) -> E {
        match element {
            Ok(element) => element,
            Err(error) => {
                self.rejections.add(lane, error);
                E::default()
            }
        }
    }

    /// The element for the value of a categorical feature.
    fn category_code<E: Element>(
        &self,
        feature: &FeaturePlan,
        codes: &Codes,
        value: Scalar<'_>,
    ) -> Result<E> {
        if value.is_null() || is_nan(value) {
            return self.null_element(feature, value);
        }

        match codes.of(value) {
            // A code is an integer up to 2^24, which an `f32` holds exactly.
            Some(code) => Ok(E::from_f32(code as f32)),
            None if codes.unseen_is_missing => self.null_element(feature, Scalar::Null),
            None => Err(Error::invalid(format!(
                "the feature `{}` is {value}, a category that the model does not know",
                feature.name
            ))
            .hint(format!("the model `{}` {}", self.binding.model.name, codes.why_unknown()))),
        }
    }

    /// Writes a feature that is a vector, for each row that has not been rejected. `value` gives the vector
    /// of a lane, or null.
    #[inline(never)]
    fn write_vectors<'v, E: Element>(
        &mut self,
        feature: &FeaturePlan,
        out: &mut [E],
        value: impl Fn(usize) -> Scalar<'v>,
    ) {
        let len = feature.width();
        let rejects_nan = self.plan.null == NullPolicy::Reject || self.binding.nan == Nan::Reject;
        for lane in self.rejections.alive {
            let out = &mut out[lane * self.plan.width..][..len];
            match value(lane) {
                Scalar::Vector(vector) if rejects_nan && vector.iter().any(f32::is_nan) => {
                    let error = self.nan_element_error(feature);
                    self.rejections.add(lane, error);
                }
                Scalar::Vector(vector) => {
                    for (target, element) in out.iter_mut().zip(vector.iter()) {
                        *target = E::from_f32(element);
                    }
                }
                _ if self.plan.null == NullPolicy::Nan => out.fill(E::from_f32(f32::NAN)),
                _ => {
                    let remedy = "write a vector; a sequence is null until its window has `n` events, unless \
                                  it has a `pad`";
                    let error = self.incomplete_vector_error(feature, "is null", remedy);
                    self.rejections.add(lane, error);
                }
            }
        }
    }

    /// Writes a feature that is a list, for each row that has not been rejected. `value` gives the list of a
    /// lane, or null. Each element is cast as a single value is.
    #[inline(never)]
    fn write_lists<'v, E: Element>(
        &mut self,
        feature: &FeaturePlan,
        out: &mut [E],
        value: impl Fn(usize) -> Scalar<'v>,
    ) {
        let len = feature.width();
        for lane in self.rejections.alive {
            let out = &mut out[lane * self.plan.width..][..len];
            match value(lane) {
                Scalar::List(list) if list.len() == len => {
                    for (target, element) in out.iter_mut().zip(list.iter()) {
                        *target = self.element(feature, lane, element);
                    }
                }
                Scalar::Null if self.plan.null == NullPolicy::Nan => out.fill(E::from_f32(f32::NAN)),
                other => {
                    let error = self.list_length_error(feature, other);
                    self.rejections.add(lane, error);
                }
            }
        }
    }

    /// The error for a list that is null or has another length than the model takes.
    #[cold]
    fn list_length_error(&self, feature: &FeaturePlan, value: Scalar<'_>) -> Error {
        Error::invalid(format!(
            "the feature `{}` is {value}, but the model `{}` takes {} elements",
            feature.name,
            self.binding.model.name,
            feature.width()
        ))
        .hint("a list is never padded or cut: write one of that length, or give a sequence that `n` and a `pad`")
    }

    /// The error for a vector with an element that is NaN. If the model itself rejects it, changing the
    /// binding's `nan` would not help, so the model's reason comes first.
    #[cold]
    fn nan_element_error(&self, feature: &FeaturePlan) -> Error {
        if self.plan.null == NullPolicy::Reject {
            let remedy = "give it a number, in a sequence with `coalesce` under `of`";
            return self.incomplete_vector_error(feature, "has an element that is NaN", remedy);
        }
        self.nan_error(feature)
    }

    #[cold]
    fn nan_error(&self, feature: &FeaturePlan) -> Error {
        Error::invalid(format!("the feature `{}` is NaN", feature.name))
            .hint(format!("the binding `{}` has `nan = \"reject\"`: write a number", self.binding.name))
    }

    #[cold]
    fn incomplete_vector_error(&self, feature: &FeaturePlan, fault: &str, remedy: &str) -> Error {
        Error::invalid(format!("the feature `{}` {fault}", feature.name))
            .hint(format!("the model `{}` takes no nulls: {remedy}", self.binding.model.name))
    }

    /// The element that the model takes in place of `value`, which is null or NaN. It is an error if the
    /// model takes no nulls.
    #[cold]
    fn null_element<E: Element>(&self, feature: &FeaturePlan, value: Scalar<'_>) -> Result<E> {
        if is_nan(value) && self.binding.nan == Nan::Reject {
            return Err(self.nan_error(feature));
        }
        if let Some(missing) = self.plan.missing.as_deref().and_then(E::from_text) {
            return Ok(missing);
        }
        if let (NullPolicy::Nan, Some(nan)) = (self.plan.null, E::NAN) {
            return Ok(nan);
        }

        let found = if is_nan(value) { "NaN" } else { "null" };
        let error = Error::invalid(format!("the feature `{}` is {found}", feature.name));

        // The usual hint is to use `coalesce` in the binding. It does not help without a binding, or for an
        // image.
        if !self.binding.is_bound() || self.plan.kind == ElementKind::Bytes {
            return Err(error.hint(format!("the model `{}` needs a value for it", self.binding.model.name)));
        }
        let nothing = if self.plan.kind == ElementKind::Str { "''" } else { "0" };
        // The name of a feature that has an expression is no column, so `coalesce` must wrap that expression.
        let operand = match feature.source {
            Computation::Expression(_) => "EXPRESSION",
            _ => &feature.name,
        };
        Err(error.hint(format!(
            "the model `{}` takes no nulls: write a value, or give the binding `{}` an expression such as \
             `coalesce({operand}, {nothing})`",
            self.binding.model.name, self.binding.name
        )))
    }
}

/// Casts a primitive column into every `width`-th element of `out`. Returns the lanes that it skips, whose
/// values are null or NaN.
#[inline(always)]
fn copy_column<E: Element>(slot: Slot, rows: &[BatchRow<'_>], out: &mut [E], width: usize) -> LaneMask {
    let mut skipped = LaneMask::default();
    slot.scan(
        rows.iter().enumerate().map(|(lane, row)| (row.cells, lane)),
        #[inline(always)]
        |lane, value| match E::cast(value) {
            Some(element) if !is_nan(value) => out[lane * width] = element,
            _ => skipped.insert(lane),
        },
    );
    skipped
}

/// [`copy_column`] for a chunk of many rows. It is not inlined, so that the loop keeps its variables in
/// registers.
#[inline(never)]
fn copy_long_column<E: Element>(slot: Slot, rows: &[BatchRow<'_>], out: &mut [E], width: usize) -> LaneMask {
    copy_column(slot, rows, out, width)
}
