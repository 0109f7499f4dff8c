//! Compiles placeholders such as `:limit`. The values of the parameters are known at compile time, so each
//! use of one becomes a constant. The memory of these copies is limited.

use embergrid_base::row::Parameter;
use embergrid_types::{Error, Result, check_expression_length};
use sqlparser::ast::{Expr, Value as Literal, ValueWithSpan};

use super::{Compiler, Typed};
use crate::expr::{
    COMPILED_SIZE_FACTOR,
    node::{Comparand, Node},
    parameter::{constant, find},
};

/// The maximum bytes of all constants that are made from parameters. Each use of a parameter copies it.
const MAX_BYTES: usize = 16 << 20;

impl<'a> Compiler<'a> {
    /// The parameter that a tree stands for, if it is a placeholder.
    pub(super) fn placeholder(&self, tree: &Expr) -> Result<Option<&'a Parameter>> {
        let Expr::Value(ValueWithSpan { value: Literal::Placeholder(placeholder), span }) = tree else {
            return Ok(None);
        };
        find(self.scope.parameters, placeholder, span.start).map(Some)
    }

    /// Compiles a parameter that stands alone. A text that is short enough may become a pattern, so it is
    /// also charged the memory that a compiled literal of its length can take.
    pub(super) fn parameter(&self, parameter: &Parameter) -> Result<Typed> {
        if let Parameter::Str(text) = parameter
            && check_expression_length(text).is_ok()
        {
            self.charge(COMPILED_SIZE_FACTOR * text.len())?;
        }
        self.element(parameter)
    }

    /// Compiles one value to a constant: an element of a list parameter, or a parameter that stands alone.
    pub(super) fn element(&self, parameter: &Parameter) -> Result<Typed> {
        let (value, value_type) = constant(parameter)?;
        self.charge(size_of::<Comparand>() + value.heap_bytes())?;
        Ok((Node::Constant(value), value_type))
    }

    /// Counts memory against [`MAX_BYTES`].
    pub(super) fn charge(&self, bytes: usize) -> Result<()> {
        self.parameter_bytes.update(|before| before + bytes);
        if self.parameter_bytes.get() <= MAX_BYTES {
            return Ok(());
        }
        Err(Error::invalid(format!("the uses of the parameters take more than {MAX_BYTES} bytes"))
            .hint("use a long list or value fewer times"))
    }
}
