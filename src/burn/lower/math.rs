//! Arithmetic, comparisons, logic and reductions.

use burn_ir::{
    BinaryOpIr, BoolOperationIr, FloatOperationIr, IntOperationIr, NumericOperationIr,
    ReduceDimWithIndicesOpIr, ReduceOpIr, ScalarIr, ScalarOpIr, TensorIr, UnaryOpIr,
};

use super::{Lowered, Lowering, index, no_lowering, scalar, sizes};
use crate::{
    graph::Value,
    onnx::{Element, int},
};

impl Lowering {
    pub(super) fn numeric(&mut self, operation: &NumericOperationIr) -> Lowered {
        use NumericOperationIr as Numeric;

        match operation {
            Numeric::Full(op) => self.full(op.value, &op.out),
            Numeric::Pad(op) => self.pad(op),

            Numeric::Add(op) => self.binary("Add", op),
            Numeric::Sub(op) => self.binary("Sub", op),
            Numeric::Mul(op) => self.binary("Mul", op),
            Numeric::Div(op) => self.binary("Div", op),
            Numeric::Powi(op) => self.binary("Pow", op),
            Numeric::AddScalar(op) => self.with_scalar("Add", op),
            Numeric::SubScalar(op) => self.with_scalar("Sub", op),
            Numeric::MulScalar(op) => self.with_scalar("Mul", op),
            Numeric::DivScalar(op) => self.with_scalar("Div", op),
            Numeric::PowiScalar(op) => self.with_scalar("Pow", op),
            Numeric::Rem(op) => self.remainder(&op.lhs, self.value(&op.rhs)?),
            Numeric::RemScalar(op) => self.remainder(&op.lhs, scalar(op.rhs, &op.lhs)?),
            Numeric::Abs(op) => self.unary("Abs", op),
            Numeric::Neg(op) => self.unary("Neg", op),
            Numeric::Sign(op) => self.sign(&op.input),
            Numeric::ClampMin(op) => self.with_scalar("Max", op),
            Numeric::ClampMax(op) => self.with_scalar("Min", op),
            Numeric::Clamp(op) => {
                let inputs =
                    [self.value(&op.tensor)?, scalar(op.min, &op.tensor)?, scalar(op.max, &op.tensor)?];
                Ok(self.node("Clip", inputs))
            }

            Numeric::Greater(op) => self.binary("Greater", op),
            Numeric::GreaterEqual(op) => self.binary("GreaterOrEqual", op),
            Numeric::Lower(op) => self.binary("Less", op),
            Numeric::LowerEqual(op) => self.binary("LessOrEqual", op),
            Numeric::GreaterElem(op) => self.with_scalar("Greater", op),
            Numeric::GreaterEqualElem(op) => self.with_scalar("GreaterOrEqual", op),
            Numeric::LowerElem(op) => self.with_scalar("Less", op),
            Numeric::LowerEqualElem(op) => self.with_scalar("LessOrEqual", op),

            Numeric::Sum(op) => self.reduce_all("ReduceSum", op),
            Numeric::Mean(op) => self.reduce_all("ReduceMean", op),
            Numeric::Max(op) => self.reduce_all("ReduceMax", op),
            Numeric::Min(op) => self.reduce_all("ReduceMin", op),
            Numeric::SumDims(op) => self.reduce("ReduceSum", &op.input, &op.axes),
            Numeric::SumDim(op) => self.reduce("ReduceSum", &op.input, &[op.axis]),
            Numeric::MeanDim(op) => self.reduce("ReduceMean", &op.input, &[op.axis]),
            Numeric::ProdDim(op) => self.reduce("ReduceProd", &op.input, &[op.axis]),
            Numeric::MaxDim(op) => self.reduce("ReduceMax", &op.input, &[op.axis]),
            Numeric::MinDim(op) => self.reduce("ReduceMin", &op.input, &[op.axis]),
            Numeric::ArgMax(op) => self.apply("ArgMax", [&op.input], [int("axis", op.axis)]),
            Numeric::ArgMin(op) => self.apply("ArgMin", [&op.input], [int("axis", op.axis)]),
            Numeric::MaxDimWithIndices(op) => self.reduce_with_indices("ReduceMax", "ArgMax", op),
            Numeric::MinDimWithIndices(op) => self.reduce_with_indices("ReduceMin", "ArgMin", op),
            Numeric::CumSum(op) => {
                let axis = index(op.axis);
                Ok(self.node("CumSum", [self.value(&op.input)?, axis]))
            }
            _ => no_lowering(),
        }
    }

    pub(super) fn float(&mut self, operation: &FloatOperationIr) -> Lowered {
        use FloatOperationIr as Float;

        match operation {
            Float::Matmul(op) => self.apply("MatMul", [&op.lhs, &op.rhs], []),
            Float::IntoInt(op) => self.cast(&op.input, &op.out),
            Float::Powf(op) => self.binary("Pow", op),
            Float::PowfScalar(op) => self.with_scalar("Pow", op),
            Float::Exp(op) => self.unary("Exp", op),
            Float::Log(op) => self.unary("Log", op),
            Float::Log1p(op) => self.log1p(&op.input),
            Float::Erf(op) => self.unary("Erf", op),
            Float::Sqrt(op) => self.unary("Sqrt", op),
            Float::Recip(op) => self.unary("Reciprocal", op),
            Float::Sin(op) => self.unary("Sin", op),
            Float::Cos(op) => self.unary("Cos", op),
            Float::Tan(op) => self.unary("Tan", op),
            Float::Sinh(op) => self.unary("Sinh", op),
            Float::Cosh(op) => self.unary("Cosh", op),
            Float::Tanh(op) => self.unary("Tanh", op),
            Float::ArcSin(op) => self.unary("Asin", op),
            Float::ArcCos(op) => self.unary("Acos", op),
            Float::ArcTan(op) => self.unary("Atan", op),
            Float::Round(op) => self.unary("Round", op),
            Float::Floor(op) => self.unary("Floor", op),
            Float::Ceil(op) => self.unary("Ceil", op),
            Float::Trunc(op) => {
                let sign = self.unary("Sign", op)?;
                let magnitude = self.unary("Abs", op)?;
                let whole = self.node("Floor", [magnitude]);
                Ok(self.node("Mul", [sign, whole]))
            }
            Float::IsNan(op) => self.unary("IsNaN", op),
            Float::IsInf(op) => self.unary("IsInf", op),
            Float::Random(_) => Err("a model must give the same output for the same row".to_owned()),
            _ => no_lowering(),
        }
    }

    pub(super) fn integer(&mut self, operation: &IntOperationIr) -> Lowered {
        match operation {
            IntOperationIr::IntoFloat(op) => self.cast(&op.input, &op.out),
            _ => no_lowering(),
        }
    }

    pub(super) fn boolean(&mut self, operation: &BoolOperationIr) -> Lowered {
        match operation {
            BoolOperationIr::IntoFloat(op) | BoolOperationIr::IntoInt(op) => self.cast(&op.input, &op.out),
            BoolOperationIr::Not(op) => self.unary("Not", op),
            BoolOperationIr::And(op) => self.binary("And", op),
            BoolOperationIr::Or(op) => self.binary("Or", op),
            BoolOperationIr::Xor(op) => self.binary("Xor", op),
        }
    }

    pub(super) fn unary(&mut self, operator: &'static str, op: &UnaryOpIr) -> Lowered {
        self.apply(operator, [&op.input], [])
    }

    pub(super) fn binary(&mut self, operator: &'static str, op: &BinaryOpIr) -> Lowered {
        self.apply(operator, [&op.lhs, &op.rhs], [])
    }

    pub(super) fn with_scalar(&mut self, operator: &'static str, op: &ScalarOpIr) -> Lowered {
        Ok(self.node(operator, [self.value(&op.lhs)?, scalar(op.rhs, &op.lhs)?]))
    }

    /// burn's remainder has the sign of the divisor. ONNX has that for integers only.
    fn remainder(&mut self, dividend: &TensorIr, divisor: Value) -> Lowered {
        let value = self.value(dividend)?;
        if Element::of(dividend.dtype)? == Element::Int {
            return Ok(self.node("Mod", [value, divisor]));
        }

        // `fmod` is exact, which `x - floor(x / d) * d` is not for a large `x`. It has the dividend's sign.
        let rest = self.node_with("Mod", [value, divisor.clone()], [int("fmod", 1)]);
        let zero = scalar(ScalarIr::Int(0), dividend)?;
        let is_rest_negative = self.node("Less", [rest.clone(), zero.clone()]);
        let is_divisor_negative = self.node("Less", [divisor.clone(), zero.clone()]);
        let signs_differ = self.node("Xor", [is_rest_negative, is_divisor_negative]);

        let is_zero = self.node("Equal", [rest.clone(), zero]);
        let is_not_zero = self.node("Not", [is_zero]);
        let has_wrong_sign = self.node("And", [signs_differ, is_not_zero]);
        let shifted = self.node("Add", [rest.clone(), divisor]);
        Ok(self.node("Where", [has_wrong_sign, shifted, rest]))
    }

    /// burn's sign of NaN is 0, and that of `Sign` is NaN.
    fn sign(&mut self, input: &TensorIr) -> Lowered {
        let sign = self.apply("Sign", [input], [])?;
        if Element::of(input.dtype)? == Element::Int {
            return Ok(sign);
        }

        let is_nan = self.apply("IsNaN", [input], [])?;
        Ok(self.node("Where", [is_nan, scalar(ScalarIr::Int(0), input)?, sign]))
    }

    /// The sum `u = 1 + x` loses the digits of a small `x`, and `log(u) * x / (u - 1)` restores them
    /// (Goldberg, "What Every Computer Scientist Should Know About Floating-Point Arithmetic", theorem 4).
    fn log1p(&mut self, input: &TensorIr) -> Lowered {
        let x = self.value(input)?;
        let one = scalar(ScalarIr::Int(1), input)?;
        let sum = self.node("Add", [x.clone(), one.clone()]);
        let logarithm = self.node("Log", [sum.clone()]);
        let rounded = self.node("Sub", [sum.clone(), one.clone()]);
        let correction = self.node("Div", [x.clone(), rounded]);
        let corrected = self.node("Mul", [logarithm, correction]);

        // If the sum is 1 or infinite, the formula gives NaN, and the result is `x` itself.
        let is_tiny = self.node("Equal", [sum.clone(), one]);
        let is_infinite = self.node("Equal", [sum, scalar(ScalarIr::Float(f64::INFINITY), input)?]);
        let is_unchanged = self.node("Or", [is_tiny, is_infinite]);
        Ok(self.node("Where", [is_unchanged, x, corrected]))
    }

    /// Reduces some axes to the size 1.
    fn reduce(&mut self, operator: &'static str, input: &TensorIr, axes: &[usize]) -> Lowered {
        if operator == "ReduceMean" && Element::of(input.dtype)? == Element::Int {
            return Err(
                "ONNX does not define how a mean of integers is rounded; call `float` first".to_owned()
            );
        }
        Ok(self.node(operator, [self.value(input)?, sizes(axes)]))
    }

    fn reduce_all(&mut self, operator: &'static str, op: &ReduceOpIr) -> Lowered {
        let axes: Vec<usize> = (0..op.input.shape.len()).collect();
        let reduced = self.reduce(operator, &op.input, &axes)?;
        Ok(self.node("Reshape", [reduced, sizes(&op.out.shape)]))
    }

    fn reduce_with_indices(
        &mut self,
        for_values: &'static str,
        for_indices: &'static str,
        op: &ReduceDimWithIndicesOpIr,
    ) -> Lowered {
        let indices = self.apply(for_indices, [&op.tensor], [int("axis", op.dim)])?;
        self.values.insert(op.out_indices.id, indices);
        self.reduce(for_values, &op.tensor, &[op.dim])
    }
}
