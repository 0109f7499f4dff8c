//! Compiles the names that only a `SELECT` can use: `map.column`, `predict(..)` and `__model.BINDING`. The
//! last is the model version behind a row's score; a *binding* ties a model to a map, and scores its rows.
//!
//! Model versions and predictions are not columns, and an expression cannot compute them. They become
//! *attachments*: values that the query supplies beside each row, and that the expression reads by index.
//!
//! A call of `predict` that reads no column has one value for the whole query, and is compiled to a constant.
//! The compiler cannot run a model, so it stops at such a call. Its caller runs the model, and compiles the
//! statement again with the value.

use std::{cell::RefCell, collections::BTreeMap};

use embergrid_types::{Error, Result, SchemaId, nearest, shown_name};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, Ident};

use super::{Compiler, Typed, constant_text, operand::argument};
use crate::expr::{
    Attachment, CallSite, Expr, Prediction, SelectContext, node::Node, parameter, parse::position,
    value::Type,
};

/// The maximum number of different calls of `predict` in a statement.
const MAX_PREDICTIONS: usize = 16;
/// The qualifier of a binding's name.
const MODEL: &str = "__model";
const USAGE: &str = "write predict('model', 'output' [, feature => expression, ..])";

/// The state of the compiler for a statement.
pub(super) struct StatementState<'a> {
    pub(super) context: &'a SelectContext<'a>,
    /// The map's alias, or else its name; none without `FROM`. With a subquery, only that can use it.
    pub(super) qualifier: Option<&'a str>,
    /// The attachments found so far. [`Node::Attached`] holds an index into them.
    pub(super) attachments: RefCell<Vec<Attachment>>,
    /// The joined features found so far: see [`Select::joined`](crate::expr::Select::joined).
    pub(super) joined: RefCell<Vec<usize>>,
    /// The first call of `predict` that reads no column and has no value yet. Compilation stops at that call.
    pub(super) unattached: RefCell<Option<(CallSite, Prediction)>>,
}

impl StatementState<'_> {
    /// The number of different predictions that run for each row.
    pub(super) fn predictions(&self) -> usize {
        let attachments = self.attachments.borrow();
        attachments.iter().filter(|attachment| matches!(attachment, Attachment::Prediction(_))).count()
    }

    /// Checks that the predictions so far, and `additional` ones, stay within [`MAX_PREDICTIONS`].
    fn check_prediction_count(&self, additional: usize) -> Result<()> {
        if self.predictions() + self.context.predicted.len() + additional > MAX_PREDICTIONS {
            return Err(Error::invalid(format!(
                "the statement has more than {MAX_PREDICTIONS} different calls of it"
            )));
        }
        Ok(())
    }

    /// Returns the node that reads an attachment, and adds the attachment if it is new.
    fn attach(&self, new: Attachment) -> Node {
        let mut attachments = self.attachments.borrow_mut();
        if let Some(index) = attachments.iter().position(|old| old.is_same(&new)) {
            return Node::Attached(index);
        }

        attachments.push(new);
        Node::Attached(attachments.len() - 1)
    }
}

impl Compiler<'_> {
    /// Compiles a name with dots: `map.column`, `join.feature`, `__model.BINDING` or `map.__model.BINDING`.
    pub(super) fn qualified(&self, names: &[Ident], depth: usize) -> Result<Typed> {
        let at = names.first().map(|name| position(name.span.start)).unwrap_or_default();
        let Some(statement) = self.statement else {
            return Err(Error::invalid(format!("this kind of expression is not supported{at}"))
                .hint("name a column without its map; one with a dot needs double quotes"));
        };

        let qualifier = self.qualifier(statement);
        let is_map = |name: &Ident| qualifier == Some(&name.value);

        // `__model.BINDING` is resolved as one name, because a subquery may have a column of that name.
        let version_name = |model: &Ident, binding: &Ident| {
            Ident::with_span(model.span, format!("{MODEL}.{}", binding.value))
        };
        match names {
            [model, binding] if model.value == MODEL => self.name(&version_name(model, binding), depth),
            [map, model, binding] if is_map(map) && model.value == MODEL => {
                self.name(&version_name(model, binding), depth)
            }
            [join, feature] if self.sees_feature(statement, |seen| seen.qualifier == join.value) => {
                self.joined_name(statement, Some(&join.value), feature, depth)
            }
            [map, column] if is_map(map) => self.name(column, depth),
            _ => {
                let parts: Vec<&str> = names.iter().map(|name| name.value.as_str()).collect();
                let name = parts.join(".");
                let hint = match qualifier {
                    Some(map) => {
                        format!("write `{map}.column` or `column`; a column with a dot needs double quotes")
                    }
                    None => "the statement has no FROM".to_owned(),
                };
                Err(Error::invalid(format!("there is no `{}`{at}", shown_name(&name))).hint(hint))
            }
        }
    }

    /// Resolves the unqualified names that are special in a statement; `None` for an ordinary name.
    ///
    /// Without `FROM` every name is an error. With it, `"__model.BINDING"` may be quoted as one name, which
    /// is how an export writes it.
    pub(super) fn statement_name(&self, name: &Ident) -> Option<Result<Typed>> {
        let statement = self.statement?;
        if statement.qualifier.is_none() {
            let message =
                format!("there is no column `{}`{}", shown_name(&name.value), position(name.span.start));
            return Some(Err(
                Error::invalid(message).hint("the statement has no FROM; text needs single quotes")
            ));
        }

        let binding = name.value.strip_prefix(MODEL)?.strip_prefix('.')?;
        Some(self.model_version(statement, binding))
    }

    /// Compiles `__model.BINDING` to an attachment.
    fn model_version(&self, statement: &StatementState<'_>, binding: &str) -> Result<Typed> {
        statement.context.models.require_binding(binding)?;
        Ok((statement.attach(Attachment::ModelVersion(binding.to_owned())), Type::Str))
    }

    /// Compiles a call of `predict`. `name` is the function's name in the text, whose position identifies the
    /// call.
    pub(super) fn predict(&self, name: &Ident, arguments: &[FunctionArg], depth: usize) -> Result<Typed> {
        let Some(statement) = self.statement else {
            return Err(Error::invalid(format!(
                "only a SELECT can call predict{}",
                position(name.span.start)
            ))
            .hint("to use a score here, let a binding store it in a column"));
        };
        let site = CallSite { line: name.span.start.line, column: name.span.start.column };

        // The collector of aggregates is taken away while the arguments are compiled, so that they cannot
        // contain any.
        let aggregates = self.aggregates.take();
        let compiled = self.prediction(statement, site, arguments, depth);
        self.aggregates.set(aggregates);
        compiled.map_err(|error| error.within(format_args!("predict{}", position(name.span.start))))
    }

    /// Compiles the arguments of `predict`, and turns the call into a constant or an attachment.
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

        // An earlier compilation has stopped at this call, and the caller has run it since.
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
        let features = features
            .into_iter()
            .map(|(name, typed)| (name.clone(), Expr::new(name.into(), typed, Some(schema))))
            .collect();
        let prediction = Prediction { model, output, features };

        if reads_row {
            // The count is checked afterwards, because a repeated call adds no attachment.
            let node = statement.attach(Attachment::Prediction(prediction));
            statement.check_prediction_count(0)?;
            return Ok((node, value_type));
        }

        // The call is a constant whose value is not known yet. The error only unwinds the compiler: `select`
        // discards it, and hands the call to its caller.
        statement.check_prediction_count(1)?;
        statement.unattached.borrow_mut().get_or_insert((site, prediction));
        Err(Error::internal("it has not run yet"))
    }

    /// Compiles the argument that names the model or its output, which must be a constant text.
    fn text_argument(&self, text: &FunctionArg, depth: usize) -> Result<String> {
        let text = self.expr(argument(text).map_err(|error| error.hint(USAGE))?, depth)?;
        constant_text(&text).map(str::to_owned).ok_or_else(|| {
            Error::invalid("the model and the output must be strings in single quotes, or parameters")
                .hint(USAGE)
        })
    }

    /// Compiles the value of each of the model's features `names`. A feature that is not among the `named`
    /// arguments is taken from the column or the parameter of its name.
    fn features(
        &self,
        statement: &StatementState<'_>,
        names: Vec<String>,
        named: &[FunctionArg],
        depth: usize,
    ) -> Result<Vec<(String, Typed)>> {
        let named = named_arguments(named, &names)?;

        let mut features = Vec::with_capacity(names.len());
        for name in names {
            let typed = match named.get(name.as_str()) {
                Some(tree) => self.expr(tree, depth)?,
                None => self.implicit_feature(statement, &name, depth)?,
            };
            if typed.0.any(|node| matches!(node, Node::Attached(_))) {
                return Err(Error::invalid(format!(
                    "the feature `{name}` cannot read `{MODEL}`, or a prediction that runs for each row"
                ))
                .hint(
                    "store the earlier prediction in a score column with a binding, and read that column",
                ));
            }
            features.push((name, typed));
        }
        Ok(features)
    }

    /// Compiles the column, the joined feature or the parameter with a feature's name.
    fn implicit_feature(&self, statement: &StatementState<'_>, name: &str, depth: usize) -> Result<Typed> {
        let is_column =
            self.has_column(statement, name) || self.sees_feature(statement, |feature| feature.name == name);

        match (is_column, self.scope.parameters.get(name)) {
            (true, None) => self.unqualified(&Ident::new(name), depth),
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

/// Collects the arguments `feature => expression` by feature. Each must name one of `features`, at most once.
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
