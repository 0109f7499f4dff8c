//! The errors of a PostgreSQL source that only its user can mend, each with its remedy. A fatal [`Fault`]
//! stops the source until the user resumes or resets it.

use embergrid_types::Error;

use crate::{definition::SourceDefinition, fault::Fault};

pub(super) fn no_table(source: &SourceDefinition) -> Error {
    Error::invalid(format!("the table `{}` does not exist", source.entry.spec.location()))
        .hint("check `table` and the connection's `database`; names are case-sensitive")
}

pub(super) fn slot_lost(source: &SourceDefinition) -> Fault {
    let slot = source.external_name();
    missing(
        source,
        &format!("the replication slot `{slot}` is lost, or its publication or its table was dropped"),
    )
}

/// The fault of a source that has missed changes for good. The user chooses between reading the table again
/// and going on without them.
pub(super) fn missing(source: &SourceDefinition, problem: &str) -> Fault {
    let name = &source.entry.connector.name;
    Fault::Fatal(Error::conflict(problem.to_owned()).hint(format!(
        "`embergrid connector reset {name} --to earliest` resyncs the map with the table, while reads go on; \
         `embergrid connector resume {name} --skip` goes on with the next change, and leaves the map as it is"
    )))
}

/// The fault of a source that reads a column which has been renamed or dropped.
pub(super) fn lost_field(source: &SourceDefinition, field: &str) -> Fault {
    let name = &source.entry.connector.name;
    let table = source.entry.spec.location();
    Fault::Fatal(Error::conflict(format!("the table `{table}` no longer has `{field}`")).hint(format!(
        "apply the source with the new name in `columns`; `embergrid connector resume {name}` goes on with \
         nulls, unless the field is required or the source names it"
    )))
}
