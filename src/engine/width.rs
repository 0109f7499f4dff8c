//! Views tensors by the width of their elements, to reduce code size.
//!
//! An operator that only moves elements does not care whether 32 bits are a float or an integer. It sees all
//! numbers as unsigned integers, and so is compiled for six types instead of thirteen.

use bytemuck::{allocation::cast_vec, cast_slice};

use crate::{DType, Data, TensorView};

/// Generates the conversions between numeric types and the unsigned integers of the same width.
macro_rules! same_width {
    ($($kind:ident: $unsigned:ident),*) => {
        impl<'a> TensorView<'a> {
            /// The same bits as unsigned integers; booleans and strings stay as they are.
            pub(crate) fn unsigned(self) -> TensorView<'a> {
                match self {
                    $(TensorView::$kind { shape, data } => TensorView::$unsigned { shape, data: cast_slice(data) },)*
                    other => other,
                }
            }
        }

        impl Data {
            /// The inverse of [`TensorView::unsigned`]; copies nothing.
            pub(crate) fn reinterpret(self, dtype: DType) -> Data {
                match (dtype, self) {
                    $((DType::$kind, Data::$unsigned(data)) => Data::$kind(cast_vec(data)),)*
                    (_, other) => other,
                }
            }
        }
    };
}

same_width!(F32: U32, F64: U64, F16: U16, I64: U64, I32: U32, I16: U16, I8: U8);

/// Evaluates an expression that moves the elements of a view into new [`Data`], with numbers seen as unsigned
/// integers. Further operands must be made [unsigned](TensorView::unsigned) too.
macro_rules! each_width {
    ($view:expr, $of:ident => $body:expr) => {{
        use $crate::TensorView;
        let view: TensorView<'_> = $view;
        let data: $crate::Data = match view.unsigned() {
            TensorView::U64 { data: $of, .. } => $body,
            TensorView::U32 { data: $of, .. } => $body,
            TensorView::U16 { data: $of, .. } => $body,
            TensorView::U8 { data: $of, .. } => $body,
            TensorView::Bool { data: $of, .. } => $body,
            TensorView::Str { data: $of, .. } => $body,
            _ => unreachable!("numbers are unsigned here, and only a decoder reads bytes"),
        };
        data.reinterpret(view.dtype())
    }};
}

pub(crate) use each_width;
