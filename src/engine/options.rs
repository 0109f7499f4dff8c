//! How a model is loaded: which backend computes, and how large a file may be.

use std::{fmt, str::FromStr};

use super::Error;
use embergrid_base::types;

/// Who computes the tensor operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Backend {
    /// burn-flex: the faster of the two on small batches.
    #[default]
    Flex,
    /// burn-ndarray.
    #[cfg(feature = "ndarray")]
    Ndarray,
    /// burn-wgpu: a GPU through Vulkan. It is given tensors of 32-bit floats alone: of the functions in 64 bits a GPU has
    /// few, so those are computed as [`Backend::Flex`] does.
    #[cfg(feature = "gpu")]
    Wgpu,
}

/// Backends that a build may lack, and the features that bring them.
const OPTIONAL: [(&str, &str); 2] = [("ndarray", "ndarray"), ("wgpu", "gpu")];

impl Backend {
    /// The backends of this build.
    pub const ALL: &[Backend] = &[
        Backend::Flex,
        #[cfg(feature = "ndarray")]
        Backend::Ndarray,
        #[cfg(feature = "gpu")]
        Backend::Wgpu,
    ];

    /// The name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Backend::Flex => "flex",
            #[cfg(feature = "ndarray")]
            Backend::Ndarray => "ndarray",
            #[cfg(feature = "gpu")]
            Backend::Wgpu => "wgpu",
        }
    }

    /// Whether it is given 32-bit floats alone.
    pub(super) fn narrow(self) -> bool {
        match self {
            Backend::Flex => false,
            #[cfg(feature = "ndarray")]
            Backend::Ndarray => false,
            #[cfg(feature = "gpu")]
            Backend::Wgpu => true,
        }
    }

    /// Whether its device is there: that of a GPU may not be.
    pub(super) fn ready(self) -> Result<(), Error> {
        match self {
            Backend::Flex => Ok(()),
            #[cfg(feature = "ndarray")]
            Backend::Ndarray => Ok(()),
            #[cfg(feature = "gpu")]
            Backend::Wgpu => super::gpu::device().map(|_| ()),
        }
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Backend {
    type Err = types::Error;

    fn from_str(name: &str) -> Result<Backend, types::Error> {
        let names = || Backend::ALL.iter().map(|backend| backend.name());
        if let Some(backend) = Backend::ALL.iter().find(|backend| backend.name() == name) {
            return Ok(*backend);
        }
        let known = names().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(" or ");
        if let Some((_, feature)) = OPTIONAL.iter().find(|(backend, _)| *backend == name) {
            let hint = format!("build it with `cargo build --release --features {feature}`, or use {known}");
            return Err(
                types::Error::invalid(format!("backend `{name}` is not built into this binary")).hint(hint)
            );
        }
        let error = types::Error::invalid(format!("no backend `{name}`"));
        Err(match types::nearest(name, names()) {
            Some(near) => error.hint(format!("did you mean `{near}`?")),
            None => error.hint(format!("use {known}")),
        })
    }
}

/// How large a model may be. Everything is checked before memory is taken for it.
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
    /// How deep graphs may be inside of operators of other graphs, and functions call each other.
    pub nesting: usize,
    /// Rounds of all loops together, in one run.
    pub steps: usize,
    /// Dimensions of a tensor.
    pub rank: usize,
    /// Bytes of all tensors of one run that are alive at a time. A loaded model may take as many, and four times its file.
    pub memory: usize,
    /// Bytes that a run or a load may take without waiting. One that needs more is *large*.
    pub small_memory: usize,
    /// Large runs and loads of the process at a time. A further one waits where it becomes large.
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
    /// Those of a run that somebody waits for and can interrupt: it may take all time and memory that there is.
    pub fn attended() -> Self {
        Limits { memory: usize::MAX, work: usize::MAX, ..Limits::default() }
    }
}

/// How to load a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Who computes.
    pub backend: Backend,
    /// How large the file may be.
    pub limits: Limits,
    /// Where an operator has both, tensors of at most this many elements go through a plain loop, larger ones to
    /// the backend: a call into it costs more than so few elements do. `benches/engine.rs` measures where they meet.
    /// On the processor, loops that fill the registers take tensors of any size, unless this is 0.
    pub loop_elements: usize,
    /// Whether a model that treats each row separately is compiled to one program over tiles of rows. Without it, with a
    /// `loop_elements` of 0 and on a GPU, models run operator by operator.
    pub columnar: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            backend: Backend::default(),
            limits: Limits::default(),
            loop_elements: 1024,
            columnar: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backend_is_named_and_near_names_are_suggested() {
        for backend in Backend::ALL {
            assert_eq!(backend.name().parse(), Ok(*backend));
        }
        let error = "fles".parse::<Backend>().unwrap_err();
        assert_eq!(error.to_string(), "no backend `fles` (did you mean `flex`?)");
    }

    #[cfg(not(any(feature = "gpu", feature = "ndarray")))]
    #[test]
    fn a_backend_that_the_build_lacks_names_its_feature() {
        for (backend, feature) in OPTIONAL {
            let error = backend.parse::<Backend>().unwrap_err();
            let text = format!(
                "backend `{backend}` is not built into this binary (build it with `cargo build --release --features {feature}`, or use `flex`)"
            );
            assert_eq!(error.to_string(), text);
        }
    }
}
