//! The settings of a node's connectors.

use std::path::PathBuf;

use embergrid_catalog::ConnectorSupport;

/// The settings of [`Connectors`](crate::Connectors).
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Whether the node runs no connectors. It still stores the records that the sources on other nodes send
    /// to it.
    pub is_disabled: bool,
    /// The directory with a file for each secret.
    pub secrets_dir: Option<PathBuf>,
    /// The directories under which connectors may read and write files.
    pub roots: Vec<PathBuf>,
    /// The node's data directory. Connectors never use a file there, nor in `secrets_dir`.
    pub data_dir: Option<PathBuf>,
}

impl Options {
    /// Describes which connectors this node can run. The node registers that in the catalog, which places
    /// tasks accordingly.
    pub fn support(&self) -> ConnectorSupport {
        let features = [
            ("kafka", cfg!(feature = "kafka")),
            ("postgres", cfg!(feature = "postgres")),
            ("s3", cfg!(feature = "s3")),
        ];
        let built = features.into_iter().filter(|(_, is_built)| *is_built).map(|(name, _)| name.to_owned());
        ConnectorSupport { is_enabled: !self.is_disabled, features: built.collect() }
    }
}
