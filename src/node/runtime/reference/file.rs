//! Reference data from a file of rows that comes with a deploy.

use std::{fmt::Debug, sync::Arc};

use super::sample::{RowSample, Scored, check_time};
use crate::runtime::{grid::Grid, shared::Shared};
use embergrid_base::{
    row::{Column, Kind, Schema},
    types::{CategoryValues, Error, ErrorDetail, Key, Result, SchemaId},
};
use embergrid_control::task_error;
use embergrid_core::{
    binding::Compiled,
    catalog::{ElementKind, InputSignature, ModelVersion},
    drift::{MIN_ROWS, Reference},
};

/// Rows whose columns can be typed only once the model is loaded.
pub trait RowFile: Debug + Send + Sync {
    /// Packs each row by `schema`, and passes it to `take`. Other columns of the file are ignored.
    fn read(&self, schema: &Schema, take: &mut dyn FnMut(Vec<u8>) -> Result<()>) -> Result<()>;
}

/// The reference rows of a deploy.
#[derive(Clone, Debug)]
pub struct ReferenceFile {
    /// The rows, with a column for each feature.
    pub rows: Arc<dyn RowFile>,
    /// Whether they are a default that the user has not asked for: then the deploy succeeds even if they are unfit.
    pub is_optional: bool,
}

impl Grid {
    /// Computes and stores the reference data of a version that is loaded, and names it in the version. Returns a sentence that
    /// says whether there will be a drift report.
    pub(in crate::runtime) async fn attach_reference(
        &self,
        version: &mut ModelVersion,
        file: ReferenceFile,
    ) -> Result<String> {
        let (shared, model, is_optional) = (self.inner.shared.clone(), version.clone(), file.is_optional);
        let fitted = tokio::task::spawn_blocking(move || fit(&shared, &model, &file))
            .await
            .map_err(|error| task_error("failed to read the reference", &error))?;
        let (reference, refused) = match fitted {
            Ok(fitted) => fitted,
            Err(error) if is_optional => return Ok(format!("no drift report: {}", error.message)),
            Err(error) => return Err(error.within("reference").detail(ErrorDetail::Reference {})),
        };
        version.reference = Some(self.store_reference(&reference).await?);
        Ok(match (reference.rows, refused) {
            (rows @ ..MIN_ROWS, _) => {
                format!("no drift report: it needs a reference of 1,000 rows, and the sample has {rows}")
            }
            (rows, 0) => format!("drift is measured against {rows} rows"),
            (rows, _) => {
                format!("drift is measured against {rows} rows, of which the model refuses {refused}")
            }
        })
    }
}

/// Returns the reference, and the number of its rows that the model refuses.
fn fit(shared: &Shared, version: &ModelVersion, file: &ReferenceFile) -> Result<(Reference, usize)> {
    let schema = Arc::new(feature_schema(version)?);
    let mut plan = Compiled::unbound(&schema, version)?;
    plan.outputs = Reference::outputs_of(version);
    let (plan, since_us) = (Arc::new(plan), shared.clock.mono_us());
    let mut sample = RowSample::new(shared, plan.clone(), schema.clone());
    // Only expressions read the key, and the plan has none.
    file.rows.read(&schema, &mut |row| {
        check_time(shared, since_us).and_then(|()| sample.offer(Key::from(0), row))
    })?;
    if !file.is_optional {
        sample.require_enough()?;
    }
    let Scored { observations, background, refused } = sample.score(shared)?;
    Ok((Reference::fit(&plan, &observations, Some(background?)), refused))
}

/// A nullable column for each feature.
fn feature_schema(version: &ModelVersion) -> Result<Schema> {
    let mut columns: Vec<Column> = Vec::new();
    for input in &version.inputs {
        for (at, name) in input.features.iter().enumerate() {
            if columns.iter().all(|column| column.name != *name) {
                columns.push(Column::new(name, feature_kind(input, at)?).nullable());
            }
        }
    }
    Schema::new(SchemaId(0), columns)
}

fn feature_kind(input: &InputSignature, at: usize) -> Result<Kind> {
    match input.features.len() {
        features if features == input.width => {}
        1 => return Ok(Kind::Vector(input.width as u32)),
        _ => {
            return Err(Error::invalid(format!(
                "the input `{}` does not say which of its features are vectors",
                input.name
            ))
            .hint(
                "deploy without a reference, and take stored rows: `embergrid binding drift --set-reference`",
            ));
        }
    }
    let categories = input.categories.get(at).and_then(Option::as_ref).map(|categories| &categories.values);
    Ok(match (categories, input.kind) {
        (Some(CategoryValues::Texts(_)), _) | (None, ElementKind::Str) => Kind::Str,
        (Some(CategoryValues::Integers(_)), _) | (None, ElementKind::I32 | ElementKind::I64) => Kind::I64,
        (None, ElementKind::Bytes) => Kind::Bytes,
        _ => Kind::F64,
    })
}
