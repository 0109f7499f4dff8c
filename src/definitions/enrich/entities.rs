//! Compiles the plans of a map's rolling features, and tells each plan which entities its rows have.
//!
//! A [`Plan`] is a compiled set of rolling features, which are aggregates over the earlier events of an
//! *entity*. A payment may have several entities: its card, which is the map's own entity (the *affinity* of
//! its keys, by which rows are partitioned), and its merchant or device. The features of each of those others
//! are defined in a *section* of windows.
//!
//! A feature such as `last` copies a value from one row into others. To erase an entity later, the grid must
//! find those copies. So a plan *traces* such a value: it stores its provenance, a hash of each entity of the
//! row that the value came from.

use std::sync::Arc;

use embergrid_base::row::{Schema, enrichment::Windows, rolling_file::Rolling};
use embergrid_types::{Error, Result};

use super::MapShape;
use crate::{
    expr::{Expr, Scope},
    rolling::{EntityKind, Plan},
};

impl<'a> MapShape<'a> {
    /// The name of the map's affinity column, which holds its own entity.
    pub fn affinity(self) -> Option<&'a str> {
        let schema = self.schema?;
        Some(schema.columns()[schema.affinity()?].name.as_str())
    }

    /// Compiles the features of the map's own entity, or returns `None` if it has no `[rolling]`.
    pub fn own_plan(self) -> Result<Option<Plan>> {
        // These features copy only between rows of the same affinity, so a value's provenance can omit that.
        self.rolling.map(|rolling| self.plan(rolling, None)).transpose()
    }

    /// Compiles the features of one of the map's sections.
    pub fn section_plan(self, windows: &Windows) -> Result<Plan> {
        let own = self.rolling.ok_or_else(|| Error::invalid("the map has no [rolling] table"))?;
        let plan = self.plan(&windows.rolling(own), self.affinity())?;
        // With `on`, the events are the changes of a label. Otherwise they are new rows, which are delivered
        // to the entity's partition.
        Ok(if windows.on.is_some() { plan.over_labels() } else { plan.over_deliveries() })
    }

    /// Compiles features whose values are traced to the entities of all sections, and to the map's own entity
    /// if its name is given.
    fn plan(self, rolling: &Rolling, own_entity: Option<&str>) -> Result<Plan> {
        let mut names: Vec<&str> = own_entity.into_iter().collect();
        for entity in self.enrichment.windows().flat_map(Windows::entity_names) {
            if !names.contains(&entity) && self.affinity() != Some(entity) {
                names.push(entity);
            }
        }

        // An invalid entity is skipped here. The error is reported when its own section is compiled.
        let entities = names.into_iter().filter_map(|name| self.entity_kind(name).ok()).collect();
        Ok(Plan::compile(self.columns()?, self.key, rolling)?.tracing(entities))
    }

    /// Compiles a kind of entity, whose name is a column or an expression.
    pub(crate) fn entity_kind(self, name: &str) -> Result<EntityKind> {
        Ok(EntityKind { name: name.to_owned(), value: self.column_or_expression(name)? })
    }

    /// Parses the entity of a section, or the key of a lookup.
    pub(super) fn column_or_expression(self, text: &str) -> Result<Expr> {
        let schema = self.columns()?;
        let scope = Scope::feature(schema, self.key);

        // The name of a written column needs no quotes here, whatever its characters: `user-id` is that
        // column, and not a subtraction.
        let is_column = schema.named(text).is_some_and(|column| !column.is_generated());
        if is_column {
            let quoted = format!("\"{}\"", text.replace('"', "\"\""));
            return Expr::parse(&quoted, &scope);
        }
        Expr::parse(text, &scope)
    }

    fn columns(self) -> Result<&'a Arc<Schema>> {
        self.schema.ok_or_else(|| Error::invalid("the map is plain: it has no columns"))
    }
}
