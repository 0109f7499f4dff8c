//! What only a statement can name: `map.column`, `__model.BINDING` and `predict(..)`.

use std::{cell::RefCell, collections::BTreeMap};

use embergrid_types::{Error, Result, SchemaId, nearest, shown_name};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, Ident};

use super::{Compiler, Typed, constant_text, operand::argument};
use crate::expr::{
    Attachment, CallSite, Expr, Prediction, SelectContext, node::Node, parameter, parse::position,
    value::Type,
};

/// The most calls of `predict` in a statement.
const MAX_PREDICTIONS: usize = 16;
/// The qualifier of a binding's name.
const MODEL: &str = "__model";
const USAGE: &str = "write predict('model', 'output' [, feature => expression, ..])";

/// The state of the compiler for a statement.
pub(super) struct StatementState<'a> {
    pub(super) context: &'a SelectContext<'a>,
    /// The map's alias, or else its name; none without `FROM`.
    pub(super) qualifier: Option<&'a str>,
    pub(super) attachments: RefCell<Vec<Attachment>>,
    /// The first call that reads no column and has no value yet. It has ended the compilation.
    pub(super) pending: RefCell<Option<(CallSite, Prediction)>>,
}

impl StatementState<'_> {
    pub(super) fn predictions(&self) -> usize {
        self.attachments.borrow().iter().filter(|one| matches!(one, Attachment::Prediction(_))).count()
    }

    fn attach(&self, new: Attachment) -> Node {
        let mut attachments = self.attachments.borrow_mut();
        let at = attachments.iter().position(|old| old.is_same(&new)).unwrap_or(attachments.len());
        if at == attachments.len() {
            attachments.push(new);
        }
        Node::Attached(at)
    }
}

impl Compiler<'_> {
    /// A name with dots.
    pub(super) fn qualified(&self, names: &[Ident]) -> Result<Typed> {
        let at = names.first().map(|name| position(name.span.start)).unwrap_or_default();
        let Some(statement) = self.statement else {
            return Err(Error::invalid(format!("this kind of expression is not supported{at}"))
                .hint("name a column without its map; one with a dot needs double quotes"));
        };
        let is_map = |name: &Ident| statement.qualifier == Some(&name.value);
        match names {
            [model, binding] if model.value == MODEL => self.model_version(statement, &binding.value),
            [map, model, binding] if is_map(map) && model.value == MODEL => {
                self.model_version(statement, &binding.value)
            }
            [map, column] if is_map(map) => self.name(column),
            _ => {
                let name = Vec::from_iter(names.iter().map(|name| name.value.as_str())).join(".");
                Err(Error::invalid(format!("there is no `{}`{at}", shown_name(&name))).hint(match statement
                    .qualifier
                {
                    Some(map) => {
                        format!("write `{map}.column` or `column`; a column with a dot needs double quotes")
                    }
                    None => "the statement has no FROM".to_owned(),
                }))
            }
        }
    }

    /// A name that a statement resolves by itself: any without `FROM`, and `"__model.BINDING"`, as an export
    /// writes it.
    pub(super) fn statement_name(&self, name: &Ident) -> Option<Result<Typed>> {
        let statement = self.statement?;
        if statement.qualifier.is_none() {
            let message =
                format!("there is no column `{}`{}", shown_name(&name.value), position(name.span.start));
            return Some(Err(
                Error::invalid(message).hint("the statement has no FROM; a text needs single quotes")
            ));
        }
        Some(self.model_version(statement, name.value.strip_prefix(MODEL)?.strip_prefix('.')?))
    }

    fn model_version(&self, statement: &StatementState<'_>, binding: &str) -> Result<Typed> {
        statement.context.models.require_binding(binding)?;
        Ok((statement.attach(Attachment::ModelVersion(binding.to_owned())), Type::Str))
    }

    /// `predict(..)`, whose name is `name`.
    pub(super) fn predict(&self, name: &Ident, arguments: &[FunctionArg], depth: usize) -> Result<Typed> {
        let Some(statement) = self.statement else {
            return Err(Error::invalid(format!(
                "only a SELECT can call predict{}",
                position(name.span.start)
            ))
            .hint("to use a score here, let a binding store it in a column"));
        };
        let site = CallSite { line: name.span.start.line, column: name.span.start.column };
        // Taken while the arguments are compiled, which refuses aggregates in them.
        let aggregates = self.aggregates.take();
        let compiled = self.prediction(statement, site, arguments, depth);
        self.aggregates.set(aggregates);
        compiled.map_err(|error| error.within(format_args!("predict{}", position(name.span.start))))
    }

    fn prediction(
        &self,
        statement: &StatementState<'_>,
        site: CallSite,
        arguments: &[FunctionArg],
        depth: usize,
    ) -> Result<Typed> {
        let [model, output, named @ ..] = arguments else {
            return Err(Error::invalid("it takes a model and an output").hint(USAGE));
        };
        let model = self.text_argument(model, depth)?;
        let output = self.text_argument(output, depth)?;
        let (names, kind) = statement.context.models.signature(&model, &output)?;
        let value_type = Type::of_column(kind);
        if let Some((_, value)) = statement.context.predicted.iter().find(|(known, _)| *known == site) {
            return Ok((Node::Constant(parameter::constant(value)?.0), value_type));
        }
        let features = self.features(statement, names, named, depth)?;
        let reads_row = features.iter().any(|(_, (node, _))| node.any(Node::reads_row));
        let schema = match self.scope.schema {
            _ if !reads_row => SchemaId::default(),
            Some(schema) => schema.id(),
            None => return Err(Error::invalid("a plain map has no columns to score")),
        };
        let expr =
            |(name, typed): (String, Typed)| (name.clone(), Expr::new(name.into(), typed, Some(schema)));
        let prediction = Prediction { model, output, features: features.into_iter().map(expr).collect() };
        let check_count =
            |more: usize| match statement.predictions() + statement.context.predicted.len() + more {
                ..=MAX_PREDICTIONS => Ok(()),
                _ => Err(Error::invalid(format!(
                    "the statement has more than {MAX_PREDICTIONS} different calls of it"
                ))),
            };
        if reads_row {
            let node = statement.attach(Attachment::Prediction(prediction));
            return check_count(0).map(|()| (node, value_type));
        }
        check_count(1)?;
        statement.pending.borrow_mut().get_or_insert((site, prediction));
        Err(Error::internal("it has not run yet"))
    }

    fn text_argument(&self, text: &FunctionArg, depth: usize) -> Result<String> {
        let text = self.expr(argument(text).map_err(|error| error.hint(USAGE))?, depth)?;
        constant_text(&text).map(str::to_owned).ok_or_else(|| {
            Error::invalid("the model and the output are texts in single quotes, or parameters").hint(USAGE)
        })
    }

    /// The value of each of a model's features.
    fn features(
        &self,
        statement: &StatementState<'_>,
        names: Vec<String>,
        named: &[FunctionArg],
        depth: usize,
    ) -> Result<Vec<(String, Typed)>> {
        let named = named_arguments(named, &names)?;
        let feature = |name: String| {
            let typed = match named.get(name.as_str()) {
                Some(tree) => self.expr(tree, depth),
                None => self.implicit_feature(&name, statement.context.began_under),
            }?;
            if typed.0.any(|node| matches!(node, Node::Attached(_))) {
                return Err(Error::invalid(format!(
                    "the feature `{name}` cannot read `{MODEL}`, or a prediction that runs for each row"
                ))
                .hint(
                    "store the earlier prediction in a score column with a binding, and read that column",
                ));
            }
            Ok((name, typed))
        };
        names.into_iter().map(feature).collect()
    }

    /// The column or the parameter with a feature's name.
    fn implicit_feature(&self, name: &str, began_under: Option<SchemaId>) -> Result<Typed> {
        let column = self.scope.schema.and_then(|schema| schema.named(name));
        let is_column = self.scope.key_name == Some(name)
            || column.is_some_and(|column| Some(column.since()) <= began_under);
        match (is_column, self.scope.parameters.get(name)) {
            (true, None) => self.name(&Ident::new(name)),
            (false, Some(parameter)) => self.parameter(parameter),
            (true, Some(_)) => {
                Err(Error::invalid(format!("the feature `{name}` is both a column and a parameter"))
                    .hint(format!("choose with `{name} => {name}` or `{name} => :{name}`")))
            }
            (false, None) => {
                Err(Error::invalid(format!("the feature `{name}` is neither a column nor a parameter"))
                    .hint(format!("give the parameter, or write `{name} => expression`")))
            }
        }
    }
}

/// The expressions of `feature => expression`, by feature.
fn named_arguments<'t>(
    arguments: &'t [FunctionArg],
    features: &[String],
) -> Result<BTreeMap<&'t str, &'t ast::Expr>> {
    let mut named = BTreeMap::new();
    for argument in arguments {
        let FunctionArg::Named { name: Ident { value: name, .. }, arg: FunctionArgExpr::Expr(tree), .. } =
            argument
        else {
            return Err(Error::invalid("a feature lacks its name").hint(USAGE));
        };
        if !features.contains(name) {
            let error = Error::invalid(format!("the model has no feature `{}`", shown_name(name)));
            return Err(match nearest(name, features.iter().map(String::as_str)) {
                Some(near) => error.hint(format!("did you mean `{near}`?")),
                None => error.hint("`embergrid model show` lists its features"),
            });
        }
        if named.insert(name.as_str(), tree).is_some() {
            return Err(Error::invalid(format!("the feature `{name}` is given twice")));
        }
    }
    Ok(named)
}
