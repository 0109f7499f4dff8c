//! The arguments that `map load` and `map update` share.

use std::path::PathBuf;

use clap::Args;

use crate::rows::{DialectArgs, Format, FormatArg, Shape, choose_format};
use embergrid_base::{
    row::Writer,
    types::{Error, Result},
};
use embergrid_client::Description;

/// A file of rows, and how it is read.
#[derive(Debug, Args)]
pub(super) struct Input {
    /// The file, or `-` for stdin. A pipe is treated as stdin is.
    #[arg(value_name = "FILE|-")]
    pub(super) file: PathBuf,
    /// The column that is the key [default: the one that the map's schema names].
    #[arg(long, value_name = "COLUMN")]
    key: Option<String>,
    /// The file's format, where its name does not say it; stdin is CSV unless told.
    #[arg(long, value_enum)]
    format: Option<FormatArg>,
    /// Columns of the file that are not to be written.
    #[arg(long, value_name = "A,B", value_delimiter = ',', allow_hyphen_values = true)]
    ignore_columns: Vec<String>,
    #[command(flatten)]
    dialect: DialectArgs,
}

impl Input {
    pub(super) fn format(&self) -> Result<Format> {
        choose_format(self.format, &self.file)
    }

    /// The shape by which its lines become whole rows of a map.
    pub(super) fn shape(&self, map: &Description) -> Result<Shape> {
        let schema = map.require_schema()?.clone();
        let key = self.key.as_ref().or(map.key_name.as_ref()).cloned().ok_or_else(|| {
            Error::invalid(format!("the map `{}` does not name its key", map.name))
                .hint("`--key COLUMN` says which column of the file it is")
        })?;
        Ok(Shape {
            schema,
            key,
            key_kind: map.key_kind,
            ignored: self.ignore_columns.clone(),
            model_inputs: map.model_inputs.clone(),
            writer: Writer::Client,
            dialect: self.dialect.dialect(),
        })
    }
}
