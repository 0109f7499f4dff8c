//! The TOML files that users write: resources, schemas, manifests of models, bindings.

use embergrid_base::{resource::Source, row::schema_file::MapFile};
use embergrid_core::catalog::{BindingFile, ChangeSet, Manifest};

/// Reads the text as each kind of file.
pub fn read(text: &str) {
    let _ = (
        ChangeSet::parse(&[Source { place: "grid.toml".into(), text: text.into() }], None),
        MapFile::parse("map.toml", text),
        Manifest::parse("manifest.toml", text),
        BindingFile::parse("binding.toml", text),
    );
}
