//! Feature extraction, on the path of every scored write.

use super::{
    Compiled, Features, Matrix,
    cast::{Element, is_nan},
    codes::Codes,
    compiled::{FeaturePlan, InputPlan, Source},
};
use crate::{
    catalog::{ElementKind, Nan, NullPolicy},
    expr::{self, Expr, StepBudget},
};
use embergrid_base::{
    row::{RowRef, Scalar},
    types::{Error, Key, Result},
};

impl Compiled {
    /// Appends the features of one row to a batch. An error leaves the batch unchanged.
    ///
    /// `row` must be read through the schema that the binding was compiled for, whatever schema it was
    /// written under.
    pub fn gather(&self, row: &RowRef<'_>, key: &Key, out: &mut Features) -> Result<()> {
        if row.schema().id() != self.schema {
            return Err(Error::internal(format!(
                "the binding `{}` reads schema {}, not {}",
                self.name,
                self.schema,
                row.schema().id()
            )));
        }
        let gathered = self.gather_inputs(row, key, out);
        match gathered {
            Ok(()) => out.rows += 1,
            Err(_) => out.truncate(out.rows),
        }
        gathered
    }

    fn gather_inputs(&self, row: &RowRef<'_>, key: &Key, out: &mut Features) -> Result<()> {
        let steps = StepBudget::for_row();
        for (input, matrix) in self.inputs.iter().zip(&mut out.inputs) {
            let input = Input { binding: self, plan: input, row, key, steps: &steps };
            match matrix {
                Matrix::F32 { data, .. } => input.fill(data),
                Matrix::F64 { data, .. } => input.fill(data),
                Matrix::I64 { data, .. } => input.fill(data),
                Matrix::I32 { data, .. } => input.fill(data),
                Matrix::Bool { data, .. } => input.fill(data),
                Matrix::Str { data, .. } => input.fill(data),
            }?;
        }
        Ok(())
    }
}

/// Extracts one input from one row.
struct Input<'a> {
    binding: &'a Compiled,
    plan: &'a InputPlan,
    row: &'a RowRef<'a>,
    key: &'a Key,
    /// For all expressions of the row.
    steps: &'a StepBudget,
}

impl Input<'_> {
    fn fill<E: Element>(&self, data: &mut Vec<E>) -> Result<()> {
        data.reserve(self.plan.width);
        for feature in &self.plan.features {
            match &feature.source {
                Source::Column(column) => data.push(self.column(feature, *column)?),
                Source::Expression(expression) => data.push(self.expression(feature, expression)?),
                Source::Vector { column, len } => self.vector(feature, *column, *len, data)?,
                Source::Category { of, codes } => data.push(self.category(feature, of, codes)?),
            }
        }
        Ok(())
    }

    #[inline]
    fn column<E: Element>(&self, feature: &FeaturePlan, column: usize) -> Result<E> {
        let Some(value) = E::read(self.row, column) else { return self.null(feature) };
        // A float element shows a NaN itself. For the other types the column has to be checked.
        let nan = value.is_nan() || (E::NAN.is_none() && is_nan(self.row.value(column)));
        if nan && self.binding.nan == Nan::Reject { Err(self.nan(feature)) } else { Ok(value) }
    }

    /// The code of a category: an integer up to 2^24, which floats hold exactly.
    fn category<E: Element>(&self, feature: &FeaturePlan, of: &Source, codes: &Codes) -> Result<E> {
        let code = |value: Scalar<'_>| match codes.of(value) {
            _ if matches!(value, Scalar::Null) || is_nan(value) => self.null(feature),
            Some(code) => Ok(E::from_f32(code as f32)),
            None if codes.unseen_is_missing => self.null(feature),
            None => Err(Error::invalid(format!(
                "the feature `{}` is {value}, a category that the model does not know",
                feature.name
            ))
            .hint(format!("the model `{}` {}", self.binding.model.name, codes.why_unknown()))),
        };
        match of {
            Source::Expression(expression) => code(self.eval(feature, expression)?.scalar()),
            Source::Column(column) => code(self.row.value(*column)),
            Source::Vector { .. } | Source::Category { .. } => self.null(feature),
        }
    }

    fn eval<'e>(&'e self, feature: &FeaturePlan, expression: &'e Expr) -> Result<expr::Value<'e>> {
        let source = expr::Source::row(*self.row, self.key.payload(), self.steps);
        let value = expression.eval(&source);
        value.map_err(|error| error.within(format_args!("the feature `{}`", feature.name)))
    }

    fn expression<E: Element>(&self, feature: &FeaturePlan, expression: &Expr) -> Result<E> {
        let value = self.eval(feature, expression)?;
        let value = value.scalar();
        if self.binding.nan == Nan::Reject && is_nan(value) {
            return Err(self.nan(feature));
        }
        E::cast(value).map_or_else(|| self.null(feature), Ok)
    }

    fn vector<E: Element>(
        &self,
        feature: &FeaturePlan,
        column: usize,
        len: usize,
        data: &mut Vec<E>,
    ) -> Result<()> {
        let Scalar::Vector(vector) = self.row.value(column) else {
            let null: E = self.null(feature)?;
            data.extend(std::iter::repeat_n(null, len));
            return Ok(());
        };
        if self.binding.nan == Nan::Reject && vector.iter().any(f32::is_nan) {
            return Err(self.nan(feature));
        }
        data.extend(vector.iter().map(E::from_f32));
        Ok(())
    }

    #[cold]
    fn null<E: Element>(&self, feature: &FeaturePlan) -> Result<E> {
        if let Some(missing) = self.plan.missing.as_deref().and_then(E::from_text) {
            return Ok(missing);
        }
        let nothing = if self.plan.kind == ElementKind::Str { "''" } else { "0" };
        match (self.plan.null, E::NAN) {
            (NullPolicy::Nan, Some(nan)) => Ok(nan),
            _ if !self.binding.is_bound() => Err(self.required(feature, "null")),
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
