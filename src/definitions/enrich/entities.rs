//! The kinds of entities that a map's rows have, and the plans that trace values to them.

use std::sync::Arc;

use embergrid_base::row::{Schema, enrichment::Windows, rolling_file::Rolling};
use embergrid_types::{Error, Result};

use super::MapShape;
use crate::{
    expr::{Expr, Scope},
    rolling::{EntityKind, Plan},
};

impl<'a> MapShape<'a> {
    /// The name of its affinity column.
    pub fn affinity(self) -> Option<&'a str> {
        self.schema.and_then(|schema| Some(schema.columns()[schema.affinity()?].name.as_str()))
    }

    /// Compiles the features of its own entity; none without `[rolling]`. Their origins omit that entity,
    /// which never differs.
    pub fn own_plan(self) -> Result<Option<Plan>> {
        self.rolling.map(|rolling| self.plan(rolling, None)).transpose()
    }

    /// Compiles the features of one of its sections.
    pub fn section_plan(self, windows: &Windows) -> Result<Plan> {
        let own = self.rolling.ok_or_else(|| Error::invalid("the map has no [rolling] table"))?;
        let plan = self.plan(&windows.rolling(own), self.affinity())?;
        Ok(if windows.on.is_some() { plan.over_labels() } else { plan.over_deliveries() })
    }

    fn plan(self, rolling: &Rolling, own: Option<&str>) -> Result<Plan> {
        let mut names = Vec::from_iter(own);
        for entity in self.enrichment.windows().flat_map(Windows::entity_names) {
            if !names.contains(&entity) && self.affinity() != Some(entity) {
                names.push(entity);
            }
        }
        // The section of a wrong entity reports the error.
        let entities = names.into_iter().filter_map(|name| self.entity_kind(name).ok()).collect();
        Ok(Plan::compile(self.columns()?, self.key, rolling)?.tracing(entities))
    }

    pub(crate) fn entity_kind(self, name: &str) -> Result<EntityKind> {
        Ok(EntityKind { name: name.to_owned(), value: self.column_or_expression(name)? })
    }

    /// Parses an entity or a key. The name of a column needs no quotes here, whatever its characters.
    pub(super) fn column_or_expression(self, text: &str) -> Result<Expr> {
        let schema = self.columns()?;
        let scope = Scope::feature(schema, self.key);
        match schema.named(text).filter(|column| !column.is_generated()) {
            Some(_) => Expr::parse(&format!("\"{}\"", text.replace('"', "\"\"")), &scope),
            None => Expr::parse(text, &scope),
        }
    }

    fn columns(self) -> Result<&'a Arc<Schema>> {
        self.schema.ok_or_else(|| Error::invalid("the map is plain: it has no columns"))
    }
}
