//! The TOML files that users write: resources, schemas, manifests of models, bindings.

use embergrid_api::resource::{ResourceFile, binding::BindingFile, map::MapSpec};
use embergrid_catalog::{ChangeSet, Manifest};

/// Reads the text as each kind of file.
pub fn read(text: &str) {
    let _ = (
        ChangeSet::parse(&[ResourceFile { place: "grid.toml".into(), text: text.into() }], None),
        MapSpec::parse_file("map.toml", text),
        Manifest::parse("manifest.toml", text),
        BindingFile::parse("binding.toml", text),
    );
}
