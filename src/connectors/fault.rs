//! The errors that end a connector's task, classified by whether the supervisor may start the task again.

use embergrid_types::Error;

/// The failure of a whole task. A single bad record is no fault: it is stored as a dead letter, and the task
/// continues. A plain [`Error`] converts to a transient fault, so `?` leads to a restart.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// The failure may pass by itself, or once the external system is repaired. The task restarts after a
    /// backoff.
    Transient(Error),
    /// Continuing would lose or repeat data. The connector stays failed until a user decides what to do.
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
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Transient(error) | Fault::Fatal(error) => error,
        }
    }
}
