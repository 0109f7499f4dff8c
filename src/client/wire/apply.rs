//! The request of an apply on the wire.

use super::v1;
use embergrid_base::resource::{ApplyOptions, Source, Target};

impl v1::ApplyRequest {
    pub(crate) fn new(sources: &[Source], options: &ApplyOptions) -> Self {
        let document = |Source { place, text }| v1::Document { place, text };
        let target = |Target { kind, name, implied }| v1::ApplyTarget {
            kind,
            name,
            implied: implied.into_iter().collect(),
        };
        v1::ApplyRequest {
            documents: sources.iter().cloned().map(document).collect(),
            dry_run: options.dry_run,
            create_only: options.create_only,
            force: options.force,
            target: options.target.clone().map(target),
        }
    }

    /// The documents and the options.
    pub fn into_parts(self) -> (Vec<Source>, ApplyOptions) {
        let v1::ApplyRequest { documents, dry_run, create_only, force, target } = self;
        let source = |v1::Document { place, text }| Source { place, text };
        let target = target.map(|v1::ApplyTarget { kind, name, implied }| Target {
            kind,
            name,
            implied: implied.into_iter().collect(),
        });
        (documents.into_iter().map(source).collect(), ApplyOptions { dry_run, create_only, force, target })
    }
}
