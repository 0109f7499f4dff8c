//! Placeholders, which compile to the constants of their parameters.

use embergrid_base::row::Parameter;
use embergrid_types::{Error, Result, check_expression_length};
use sqlparser::ast::{Expr, Value as Literal, ValueWithSpan};

use super::{Compiler, Typed};
use crate::expr::{
    COMPILED_SIZE_FACTOR,
    node::{Comparand, Node},
    parameter::{constant, find},
};

/// The most memory for the constants of parameters. Each use of a parameter copies it.
const MAX_BYTES: usize = 16 << 20;

impl<'a> Compiler<'a> {
    /// The parameter that a tree stands for, if it is a placeholder.
    pub(super) fn placeholder(&self, tree: &Expr) -> Result<Option<&'a Parameter>> {
        let Expr::Value(ValueWithSpan { value: Literal::Placeholder(placeholder), span }) = tree else {
            return Ok(None);
        };
        find(self.scope.parameters, placeholder, span.start).map(Some)
    }

    /// Compiles a parameter that stands alone. A text may become a pattern, which takes as much memory as
    /// that of a literal.
    pub(super) fn parameter(&self, parameter: &Parameter) -> Result<Typed> {
        if let Parameter::Str(text) = parameter
            && check_expression_length(text).is_ok()
        {
            self.charge(COMPILED_SIZE_FACTOR * text.len())?;
        }
        self.element(parameter)
    }

    /// Compiles one element of a list.
    pub(super) fn element(&self, parameter: &Parameter) -> Result<Typed> {
        let (value, value_type) = constant(parameter)?;
        self.charge(size_of::<Comparand>() + value.heap_bytes())?;
        Ok((Node::Constant(value), value_type))
    }

    fn charge(&self, bytes: usize) -> Result<()> {
        self.parameter_bytes.update(|before| before + bytes);
        if self.parameter_bytes.get() <= MAX_BYTES {
            return Ok(());
        }
        Err(Error::invalid(format!("the uses of the parameters take more than {MAX_BYTES} bytes"))
            .hint("use a long list or value fewer times"))
    }
}
