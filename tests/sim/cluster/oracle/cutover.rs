//! "A model's cut-over happens once per partition and never goes back, across failover."

use embergrid_core::partition::Cutover;
use embergrid_core::store::Record;

use super::{Timeline, Verdict, ensure};

/// The partition cuts over to another version of the catalog.
pub(super) fn check(of: &Timeline, next: &Cutover) -> Verdict {
    ensure(next.version > of.view.version, || {
        format!("it cuts over to catalog {} at {}", next.version, of.view.version)
    })
}

/// A row is scored. Versions of the model only ever rise in a run.
pub(super) fn note(of: &mut Timeline, record: &Record) -> Verdict {
    for lineage in record.lineage().filter(|lineage| !lineage.is_refused()) {
        let (before, version) = (of.model, lineage.model_version);
        ensure(version >= before, || format!("version {version} of the model scores again after {before}"))?;
        of.model = version;
    }
    Ok(())
}
