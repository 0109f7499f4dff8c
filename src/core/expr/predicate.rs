//! Conditions on rows.

use super::{
    Expr, Scope, Source,
    eval::{Fault, Truth, test},
    value::Type,
};
use embergrid_base::types::{Error, Result, shown_name};

/// An expression that is true or false, or unknown.
#[derive(Clone, Debug)]
pub struct Predicate(Expr);

impl Predicate {
    /// Parses and type-checks `text`, which must be a condition.
    pub fn parse(text: &str, scope: &Scope<'_>) -> Result<Predicate> {
        let expr = Expr::parse(text, scope)?;
        match expr.value_type() {
            Type::Bool | Type::Null => Ok(Predicate(expr)),
            other => Err(Error::invalid(format!("`{}` is {other}, not a condition", shown_name(text)))
                .hint("compare it with something, for example `score > 0.9`")),
        }
    }

    /// The text it was parsed from.
    pub fn text(&self) -> &str {
        self.0.text()
    }

    /// The columns it reads, in order.
    pub fn columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.columns()
    }

    /// Its value in three-valued logic: none if it is null.
    ///
    /// # Errors
    /// Those of [`Expr::eval`].
    pub fn test(&self, source: &Source<'_>) -> Result<Option<bool>> {
        self.truth(source).map_err(|fault| fault.explain(self.text()))
    }

    /// Whether it is true. What is unknown (null) or an error, such as a division by zero, is not. A condition that exhausts the
    /// step budget is refused: other rows would take as long.
    pub fn matches(&self, source: &Source<'_>) -> Result<bool> {
        match self.truth(source) {
            Err(Fault::Steps) => Err(Fault::Steps.explain(self.text())),
            truth => Ok(truth == Ok(Some(true))),
        }
    }

    fn truth(&self, source: &Source<'_>) -> Truth {
        test(self.0.admit(source)?, source)
    }
}
