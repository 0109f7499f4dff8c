//! SIMD arithmetic that is generic over `f32` and `f64`.
//!
//! The SIMD library `pulp` names each operation after its type, such as `add_f32s`. [`Packed`] gives them
//! common names, so that matrix multiplication and the recurrent layers are written once for both types.

use pulp::{Simd, bytemuck};

use super::each;
use crate::operators::{elementary, float::Float};

/// A float type that has SIMD vectors.
pub(crate) trait Packed: Float + bytemuck::Pod {
    /// A vector of this type.
    type Register<S: Simd>: Copy + bytemuck::Pod;

    /// Views `values` as whole vectors, without the remainder.
    fn registers<S: Simd>(values: &[Self]) -> &[Self::Register<S>];
    fn splat<S: Simd>(simd: S, value: Self) -> Self::Register<S>;
    /// `a + b`, lane by lane.
    fn sum<S: Simd>(simd: S, a: Self::Register<S>, b: Self::Register<S>) -> Self::Register<S>;
    fn difference<S: Simd>(simd: S, a: Self::Register<S>, b: Self::Register<S>) -> Self::Register<S>;
    /// The sum of all lanes.
    fn total<S: Simd>(simd: S, value: Self::Register<S>) -> Self;
    fn product<S: Simd>(simd: S, a: Self::Register<S>, b: Self::Register<S>) -> Self::Register<S>;
    /// `a * b + c`, rounded once where the CPU can.
    fn fused<S: Simd>(
        simd: S,
        a: Self::Register<S>,
        b: Self::Register<S>,
        c: Self::Register<S>,
    ) -> Self::Register<S>;
    /// `1 - value`.
    #[inline(always)]
    fn rest<S: Simd>(simd: S, value: Self::Register<S>) -> Self::Register<S> {
        Self::fused(simd, value, Self::splat(simd, -Self::one()), Self::splat(simd, Self::one()))
    }
    /// `max(value, least)`, propagating NaN.
    fn at_least<S: Simd>(simd: S, value: Self::Register<S>, least: Self::Register<S>) -> Self::Register<S>;
    /// The hyperbolic tangent.
    fn hyperbolic<S: Simd>(simd: S, value: Self::Register<S>) -> Self::Register<S>;
    /// `1 / (1 + exp(-value))`.
    fn logistic<S: Simd>(simd: S, value: Self::Register<S>) -> Self::Register<S>;
}

/// Implements [`Packed`] for a float type, given the names of `pulp`'s operations on it.
macro_rules! packed {
    (
        $float:ty, $register:ident, $registers:ident, $splat:ident, $add:ident, $total:ident, $mul:ident,
        $mul_add:ident, $less:ident, $select:ident, $sub:ident, $tanh:path, $logistic:path
    ) => {
        impl Packed for $float {
            type Register<S: Simd> = S::$register;

            #[inline(always)]
            fn registers<S: Simd>(values: &[Self]) -> &[S::$register] {
                S::$registers(values).0
            }
            #[inline(always)]
            fn splat<S: Simd>(simd: S, value: Self) -> S::$register {
                simd.$splat(value)
            }
            #[inline(always)]
            fn sum<S: Simd>(simd: S, a: S::$register, b: S::$register) -> S::$register {
                simd.$add(a, b)
            }
            #[inline(always)]
            fn difference<S: Simd>(simd: S, a: S::$register, b: S::$register) -> S::$register {
                simd.$sub(a, b)
            }
            #[inline(always)]
            fn total<S: Simd>(simd: S, value: S::$register) -> Self {
                simd.$total(value)
            }
            #[inline(always)]
            fn product<S: Simd>(simd: S, a: S::$register, b: S::$register) -> S::$register {
                simd.$mul(a, b)
            }
            #[inline(always)]
            fn fused<S: Simd>(simd: S, a: S::$register, b: S::$register, c: S::$register) -> S::$register {
                simd.$mul_add(a, b, c)
            }
            #[inline(always)]
            fn at_least<S: Simd>(simd: S, value: S::$register, least: S::$register) -> S::$register {
                simd.$select(simd.$less(value, least), least, value)
            }
            #[inline(always)]
            fn hyperbolic<S: Simd>(simd: S, value: S::$register) -> S::$register {
                $tanh(simd, value)
            }
            #[inline(always)]
            fn logistic<S: Simd>(simd: S, value: S::$register) -> S::$register {
                $logistic(simd, value)
            }
        }
    };
}

packed!(
    f32,
    f32s,
    as_simd_f32s,
    splat_f32s,
    add_f32s,
    reduce_sum_f32s,
    mul_f32s,
    mul_add_e_f32s,
    less_than_f32s,
    select_f32s,
    sub_f32s,
    elementary::tanh,
    elementary::logistic
);
packed!(
    f64,
    f64s,
    as_simd_f64s,
    splat_f64s,
    add_f64s,
    reduce_sum_f64s,
    mul_f64s,
    mul_add_e_f64s,
    less_than_f64s,
    select_f64s,
    sub_f64s,
    one_by_one_tanh,
    one_by_one_logistic
);

/// Computes lane by lane, since few layers use `f64`.
#[inline(always)]
fn one_by_one_tanh<S: Simd>(_: S, value: S::f64s) -> S::f64s {
    each(value, f64::tanh)
}

#[inline(always)]
fn one_by_one_logistic<S: Simd>(_: S, value: S::f64s) -> S::f64s {
    each(value, |value: f64| 1.0 / (1.0 + (-value).exp()))
}
