//! The admin calls for drift: how far the rows that a binding scores have moved from a reference
//! distribution. A binding ties a model to a map.
//!
//! A report covers either live writes or the stored rows that satisfy a condition, and a new reference is
//! taken from stored rows. This file runs the query for those rows; the grid computes the statistics.

use std::sync::Arc;

use embergrid_api::{
    admin::{Drift, SetDriftReference},
    report::drift::{DriftReference, DriftReport},
};
use embergrid_base::row::Parameters;
use embergrid_client::wire::v1::{KeyedRow, keyed_row::Row};
use embergrid_core::{partition::MapView, store::Record};
use embergrid_definitions::expr;
use embergrid_node::runtime::DriftSubject;
use embergrid_types::{Error, Result};
use futures_util::{StreamExt, stream::BoxStream};

use crate::{
    access::{Caller, Context, Handle},
    encoding::rows,
    query::{Query, RowForm},
    service::Service,
};

impl Handle<Drift> for Service {
    async fn handle(&self, cx: &mut Context, request: Drift) -> Result<DriftReport> {
        let Drift { binding, condition, parameters, candidate } = request;
        let map = self.map(&cx.catalog.binding(&binding)?.spec.map)?;
        let subject = DriftSubject::find(&cx.catalog, &map, &binding, candidate)?;
        match condition {
            Some(condition) => {
                let rows = self.complete_rows(&cx.caller, map, &condition, &parameters)?;
                self.grid.stored_drift(&subject, rows).await
            }
            None => self.grid.live_drift(&subject).await,
        }
    }
}

impl Handle<SetDriftReference> for Service {
    async fn handle(&self, cx: &mut Context, request: SetDriftReference) -> Result<DriftReference> {
        let SetDriftReference { binding, condition, parameters, candidate } = request;
        cx.act.set_subject(format!("binding {binding}"));
        let map = self.map(&cx.catalog.binding(&binding)?.spec.map)?;
        let subject = DriftSubject::find(&cx.catalog, &map, &binding, candidate)?;
        let rows = self.complete_rows(&cx.caller, map, &condition, &parameters)?;
        self.grid.set_drift_reference(&subject, rows).await
    }
}

impl Service {
    /// Streams the rows that satisfy a condition. Rows that were loaded as history and still await their
    /// features are left out.
    fn complete_rows(
        &self,
        caller: &Caller,
        map: Arc<MapView>,
        condition: &str,
        parameters: &Parameters,
    ) -> Result<BoxStream<'static, Result<Vec<Record>>>> {
        if condition.trim().is_empty() {
            return Err(Error::invalid("`where` is empty").hint("`true` selects all stored rows"));
        }

        let condition = expr::bind(condition, parameters)?.into_owned();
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
