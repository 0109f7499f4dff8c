//! The reasons why a task ends.

use embergrid_types::Error;

/// The failure of a task. That of a single record is a dead letter instead.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// It may pass by itself, or once the other system is repaired: the task starts again after a pause.
    Transient(Error),
    /// Going on would lose or repeat data: the connector fails until a user decides.
    Fatal(Error),
}

/// The result of a task's step.
pub(crate) type Fallible<T> = Result<T, Fault>;

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Fault::Transient(error)
    }
}

impl From<Fault> for Error {
    fn from((Fault::Transient(error) | Fault::Fatal(error)): Fault) -> Self {
        error
    }
}
