//! Drift reports, and references from stored rows.

use std::sync::Arc;

use futures_util::{FutureExt, StreamExt, stream::BoxStream};

use crate::{Caller, Query, RowForm, Service, rows};
use embergrid_base::{
    report::drift::{DriftOptions, DriftReference, DriftReport},
    types::{Error, Result},
};
use embergrid_client::wire::v1::{KeyedRow, keyed_row::Row};
use embergrid_core::{catalog::Action, partition::MapView, store::Record};
use embergrid_node::runtime::DriftSubject;

const DRIFT: &str = "Admin/Drift";
const SET_REFERENCE: &str = "Admin/SetDriftReference";

impl Service {
    /// Compares a binding's recent writes, or stored rows, with its reference. Bins show data, so it takes `read` on the map.
    ///
    /// # Errors
    /// `conflict` without a reference of 1,000 rows, unless there are rules or labels to report on; `invalid` for a candidate
    /// without a model, or a bad condition.
    pub async fn drift(&self, caller: &Caller, binding: &str, options: DriftOptions) -> Result<DriftReport> {
        let catalog = self.grid.catalog();
        let map = &self.find_binding(caller, DRIFT, &catalog, binding)?.spec.map;
        caller.check_indirect(DRIFT, Action::Read(map))?;
        let map = self.map(map)?;
        let subject = DriftSubject::find(&catalog, &map, binding, options.candidate)?;
        match options.condition {
            Some(condition) => {
                self.grid.stored_drift(&subject, self.complete_rows(caller, map, condition)?).await
            }
            None => self.grid.live_drift(&subject).await,
        }
    }

    /// Makes stored rows the reference of a binding and its present model version. It takes `admin` and `read` on the map.
    ///
    /// # Errors
    /// `invalid` without a condition, or if fewer than 1,000 rows satisfy it.
    pub async fn set_drift_reference(
        &self,
        caller: &Caller,
        binding: &str,
        options: DriftOptions,
    ) -> Result<DriftReference> {
        let catalog = self.grid.catalog();
        let map = &self.find_binding(caller, SET_REFERENCE, &catalog, binding)?.spec.map;
        caller.check_indirect(SET_REFERENCE, Action::Read(map))?;
        let act = caller.begin_indirect(SET_REFERENCE, Action::Define(map), &format!("binding {binding}"))?;
        let work = async {
            let condition = options.condition.filter(|text| !text.trim().is_empty()).ok_or_else(|| {
                Error::invalid("a reference needs a condition that selects its rows")
                    .hint("`true` selects all")
            })?;
            let map = self.map(map)?;
            let subject = DriftSubject::find(&catalog, &map, binding, options.candidate)?;
            self.grid.set_drift_reference(&subject, self.complete_rows(caller, map, condition)?).await
        };
        self.perform(act, work.boxed()).await
    }

    /// The rows that satisfy a condition, without history that still awaits its features.
    fn complete_rows(
        &self,
        caller: &Caller,
        map: Arc<MapView>,
        condition: String,
    ) -> Result<BoxStream<'static, Result<Vec<Record>>>> {
        let pages = self
            .query(caller, Query { map: map.clone(), condition, limit: u64::MAX, form: RowForm::Packed })?;
        Ok(pages.map(move |page| complete_records(&map, page?.rows)).boxed())
    }
}

fn complete_records(map: &MapView, page: Vec<KeyedRow>) -> Result<Vec<Record>> {
    let records = page.into_iter().map(|KeyedRow { key, row }| match row {
        Some(Row::Stored(stored)) => rows::record(map, &rows::key(key)?, &stored),
        _ => Err(Error::internal("a query has returned a row that is not packed")),
    });
    records.filter(|record| !record.as_ref().is_ok_and(|record| map.is_pending(record))).collect()
}
