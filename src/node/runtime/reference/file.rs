//! Computes the reference data of a model version from a file of rows that comes with its deploy.
//!
//! The file is read with a schema that is derived from the model's inputs. A sample of its rows is scored,
//! and the distributions of their features and scores become the baseline of drift reports.

use std::{fmt::Debug, sync::Arc};

use embergrid_base::row::{Column, Kind, Schema};
use embergrid_catalog::{ElementKind, InputSignature, ModelVersion};
use embergrid_control::task_error;
use embergrid_core::{
    binding::Compiled,
    drift::{MIN_ROWS, Reference},
};
use embergrid_types::{CategoryValues, ErrorDetail, Key, Result, SchemaId};

use super::sample::{RowSample, Scored, check_time};
use crate::runtime::{grid::Grid, shared::Shared};

/// Rows whose columns can be typed only once the model is loaded.
pub trait RowFile: Debug + Send + Sync {
    /// Packs each row by `schema`, and passes it to `take`. Other columns of the file are ignored.
    fn read(&self, schema: &Schema, take: &mut dyn FnMut(Vec<u8>) -> Result<()>) -> Result<()>;

    /// The length of the lists in each of these columns, which must be distinct; none for a column without a
    /// list.
    fn vector_lens(&self, columns: &[&str]) -> Result<Vec<Option<u32>>>;
}

/// The reference rows of a deploy.
#[derive(Clone, Debug)]
pub struct ReferenceFile {
    /// The rows, with a column for each feature.
    pub rows: Arc<dyn RowFile>,
    /// Whether they are a default that the user has not asked for: then the deploy succeeds even if they are
    /// unfit.
    pub is_optional: bool,
}

impl Grid {
    /// Computes and stores the reference data of a version that is loaded, and sets `version.reference` to
    /// it. Returns a sentence that says whether there will be a drift report.
    pub(in crate::runtime) async fn attach_reference(
        &self,
        version: &mut ModelVersion,
        file: ReferenceFile,
    ) -> Result<String> {
        let shared = self.inner.shared.clone();
        let model = version.clone();
        let is_optional = file.is_optional;
        let fitted = tokio::task::spawn_blocking(move || fit(&shared, &model, &file))
            .await
            .map_err(|error| task_error("failed to read the reference", &error))?;
        let (reference, rejected) = match fitted {
            Ok(fitted) => fitted,
            Err(error) if is_optional => return Ok(format!("no drift report: {}", error.message)),
            Err(error) => return Err(error.within("reference").detail(ErrorDetail::Reference {})),
        };

        version.reference = Some(self.store_reference(&reference).await?);
        Ok(match (reference.rows, rejected) {
            (rows @ ..MIN_ROWS, _) => {
                format!("no drift report: it needs a reference of 1,000 rows, and the sample has {rows}")
            }
            (rows, 0) => format!("drift is measured against {rows} rows"),
            (rows, _) => {
                format!("drift is measured against {rows} rows, of which the model rejects {rejected}")
            }
        })
    }
}

/// Returns the reference, and the number of its rows that the model rejects.
fn fit(shared: &Shared, version: &ModelVersion, file: &ReferenceFile) -> Result<(Reference, usize)> {
    let schema = Arc::new(feature_schema(version, &*file.rows)?);
    // No binding ties the model to a map here, so each feature is read from the column of its name.
    let mut plan = Compiled::unbound(&schema, version)?;
    plan.outputs = Reference::outputs_of(version);
    let plan = Arc::new(plan);

    let since_us = shared.clock.mono_us();
    let mut sample = RowSample::new(shared, plan.clone(), schema.clone());
    // Only expressions read the key, and the plan has none.
    file.rows.read(&schema, &mut |row| {
        // This fails once the reading has exceeded its time limit.
        check_time(shared, since_us)?;
        sample.offer(Key::from(0), row)
    })?;
    if !file.is_optional {
        sample.require_enough()?;
    }

    // `background` has the rows against which scores are explained. It is an error if the model accepts no
    // row.
    let Scored { observations, background, rejected } = sample.score(shared)?;
    Ok((Reference::fit(&plan, &observations, Some(background?)), rejected))
}

/// A nullable column for each feature.
fn feature_schema(version: &ModelVersion, rows: &dyn RowFile) -> Result<Schema> {
    let mut columns: Vec<Column> = Vec::new();
    for input in &version.inputs {
        for ((at, name), len) in input.features.iter().enumerate().zip(vector_lens(input, rows)?) {
            if columns.iter().all(|column| column.name != *name) {
                let element = element_kind(input, at);
                let kind = len.map_or(element, |len| Kind::of_array(element, len));
                columns.push(Column::new(name, kind).nullable());
            }
        }
    }
    Schema::new(SchemaId(0), columns)
}

/// The vector length of each feature of an input; `None` for a scalar. If an input has several features and
/// more elements than features, some of them are vectors, and only the rows can tell which.
fn vector_lens(input: &InputSignature, rows: &dyn RowFile) -> Result<Vec<Option<u32>>> {
    match input.features.len() {
        features if features == input.width => Ok(vec![None; features]),
        1 => Ok(vec![Some(input.width as u32)]),
        _ => rows.vector_lens(&Vec::from_iter(input.features.iter().map(String::as_str))),
    }
}

/// The column type for the scalar feature at index `at` of an input.
fn element_kind(input: &InputSignature, at: usize) -> Kind {
    let categories = input.categories.get(at).and_then(Option::as_ref).map(|categories| &categories.values);
    match (categories, input.kind) {
        (Some(CategoryValues::Texts(_)), _) | (None, ElementKind::Str) => Kind::Str,
        (Some(CategoryValues::Integers(_)), _) | (None, ElementKind::I32 | ElementKind::I64) => Kind::I64,
        (None, ElementKind::Bytes) => Kind::Bytes,
        _ => Kind::F64,
    }
}
