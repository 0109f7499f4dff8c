//! Options for loading a model: the backend and the resource limits.

use crate::Backend;

/// Resource limits of a model. Each is checked before the memory is allocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of the file.
    pub bytes: usize,
    /// Operators in the graph.
    pub nodes: usize,
    /// Elements of any one tensor, given or computed.
    pub elements: usize,
    /// Elements of all initializers together.
    pub parameters: usize,
    /// Length of the longest chain of operators.
    pub depth: usize,
    /// Nesting depth of subgraphs, and of function calls.
    pub nesting: usize,
    /// Total iterations of all loops in one run.
    pub steps: usize,
    /// Dimensions of a tensor.
    pub rank: usize,
    /// Bytes of live tensors in one run. A loaded model may use as much, plus four times the size of its
    /// file.
    pub memory: usize,
    /// Bytes that a run or a load may take without waiting. One that needs more is *large*.
    pub small_memory: usize,
    /// Concurrent large runs and loads in the process. Any further one blocks when it becomes large.
    pub large_runs: usize,
    /// Elementary operations of one run, each about a nanosecond.
    pub work: usize,
    /// Bytes of a name or string.
    pub text: usize,
    /// Number of names and strings.
    pub texts: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            bytes: 512 << 20,
            nodes: 100_000,
            elements: 1 << 28,
            parameters: 1 << 28,
            depth: 20_000,
            nesting: 24,
            steps: 1 << 20,
            rank: 8,
            memory: 1 << 30,
            small_memory: usize::MAX,
            large_runs: usize::MAX,
            work: 1 << 34,
            text: 1 << 20,
            texts: 1 << 24,
        }
    }
}

impl Limits {
    /// The limits for an interactive run that the user can interrupt: memory and work are unlimited.
    pub fn attended() -> Self {
        Limits { memory: usize::MAX, work: usize::MAX, ..Limits::default() }
    }
}

/// Options for loading a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The backend. `None` means [`Backend::Ndarray`] for a model that was exported from burn, and
    /// [`Backend::Native`] for all others.
    pub backend: Option<Backend>,
    /// The resource limits.
    pub limits: Limits,
    /// Whether the native backend compiles a model that treats each row separately to one program over tiles
    /// of rows. Otherwise models run operator by operator.
    pub columnar: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options { backend: None, limits: Limits::default(), columnar: true }
    }
}

impl Options {
    /// Whether native kernels are preferred to burn's. [`Model::load`](crate::Model::load) has resolved the
    /// default.
    pub(crate) fn is_native(&self) -> bool {
        self.backend.unwrap_or_default() == Backend::Native
    }
}
