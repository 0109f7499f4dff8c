//! The file of reference rows that may be uploaded with a model.
//!
//! These rows are a sample of the data that the model expects. From them, the node computes the distributions
//! against which it measures the drift of live rows.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use bytes::Bytes;
use embergrid_base::row::Schema;
use embergrid_node::runtime::{ReferenceFile, RowFile};
use embergrid_row_files::{FeatureFile, Format};
use embergrid_types::{Error, Result, shown_name};

/// Takes the file of reference rows out of the files of a deploy. Its extension gives the format.
pub(crate) fn take_reference(
    files: &mut BTreeMap<String, Bytes>,
    path: &str,
    is_optional: bool,
) -> Result<ReferenceFile> {
    let lacking = || Error::invalid(format!("the upload lacks the reference `{}`", shown_name(path)));
    let content = files.remove(path).ok_or_else(lacking)?;
    let format = Format::of(Path::new(path))
        .map_err(|error| error.hint("a reference is a .csv, .jsonl or .parquet file"))?;

    let rows = UploadedRows(FeatureFile::new(format, content));
    Ok(ReferenceFile { rows: Arc::new(rows), is_optional })
}

/// Adapts a [`FeatureFile`] to the trait of the node, which knows no file formats.
#[derive(Debug)]
struct UploadedRows(FeatureFile);

impl RowFile for UploadedRows {
    fn read(&self, schema: &Schema, take: &mut dyn FnMut(Vec<u8>) -> Result<()>) -> Result<()> {
        self.0.read_rows(schema, take)
    }

    fn vector_lens(&self, columns: &[&str]) -> Result<Vec<Option<u32>>> {
        self.0.vector_lens(columns)
    }
}
