//! The [`Backend`]s that a model can be loaded for, and [`Execution`], which tells users how a loaded model
//! runs.
//!
//! A model runs either as a *plan*, which interprets one operator at a time on the engine's own kernels or on
//! the burn library, or as a *columnar program*, which is compiled from the whole graph.

use std::{collections::BTreeSet, fmt, str::FromStr};

use embergrid_types as types;

use super::BatchDependence;
use crate::{
    Error,
    device::{self, Device},
};

/// An implementation of the tensor operators. The operator reference lists the operators of each backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Backend {
    /// The engine's own kernels and columnar programs. Uses burn-ndarray for the few operators that have no
    /// native kernel.
    #[default]
    Native,
    /// burn-ndarray, for every operator that burn supports.
    Ndarray,
    /// burn-wgpu, on a GPU through Vulkan; needs the cargo feature `gpu`. Operators on 64-bit floats stay on
    /// the CPU.
    Wgpu,
}

impl Backend {
    /// The backends of this build.
    pub const ALL: &[Backend] = &[
        Backend::Native,
        Backend::Ndarray,
        #[cfg(feature = "gpu")]
        Backend::Wgpu,
    ];

    /// The name used in manifests, in settings and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Backend::Native => "native",
            Backend::Ndarray => "ndarray",
            Backend::Wgpu => "wgpu",
        }
    }

    /// Checks that this process can run models on the backend. The first call for `wgpu` opens the GPU.
    ///
    /// # Errors
    ///
    /// [`Error::NoGpuSupport`] if the build lacks the backend, [`Error::Device`] if no device can be opened.
    pub fn ready(self) -> Result<(), Error> {
        self.device().map(|_| ())
    }

    /// The device that its burn operators run on.
    pub(crate) fn device(self) -> Result<&'static dyn Device, Error> {
        match self {
            Backend::Native => Ok(device::native()),
            Backend::Ndarray => Ok(device::ndarray()),
            #[cfg(feature = "gpu")]
            Backend::Wgpu => device::gpu::device(),
            #[cfg(not(feature = "gpu"))]
            Backend::Wgpu => Err(Error::NoGpuSupport),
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

    /// Accepts the backends of this build only.
    fn from_str(name: &str) -> Result<Backend, types::Error> {
        let names = || Backend::ALL.iter().map(|backend| backend.name());
        if let Some(backend) = Backend::ALL.iter().find(|backend| backend.name() == name) {
            return Ok(*backend);
        }
        if name == Backend::Wgpu.name() {
            return Err(Error::NoGpuSupport.into());
        }

        let error = types::Error::invalid(format!("no backend `{name}`"));
        Err(match types::nearest(name, names()) {
            Some(near) => error.hint(format!("did you mean `{near}`?")),
            None => {
                let known: Vec<String> = names().map(|name| format!("`{name}`")).collect();
                error.hint(format!("use {}", known.join(" or ")))
            }
        })
    }
}

/// The way a loaded model is executed. Displayed as one line.
///
/// The operators are those of the optimised graph, in the order in which they run. A branch or loop is one
/// native operator, whatever its body runs on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Execution {
    /// The model's backend.
    pub backend: Backend,
    /// The executor that runs it.
    pub executor: Executor,
    /// Operators that run on burn.
    pub burn_operators: Vec<String>,
    /// Operators that run on native kernels.
    pub native_operators: Vec<String>,
    /// The reason why it runs row by row, if it does so to isolate the rows.
    pub batch_dependence: Option<BatchDependence>,
}

/// The part of the engine that runs a model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Executor {
    /// One program over tiles of rows. Batches that it cannot handle fall back to the plan.
    Columnar,
    /// The interpreter, operator by operator.
    Plan {
        /// The reason why the model has no columnar program; `None` if none was attempted.
        obstacle: Option<String>,
    },
}

impl fmt::Display for Execution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Execution { backend, executor, burn_operators: burn, native_operators: native, batch_dependence } =
            self;
        if let Some(dependence) = batch_dependence {
            return write!(f, "{backend}: row by row, because {dependence}");
        }
        let Executor::Plan { obstacle } = executor else { return write!(f, "{backend}: columnar program") };

        let plural = if burn.len() == 1 { "" } else { "s" };
        if *backend != Backend::Native {
            write!(f, "{backend}: {} operator{plural} on burn{}", burn.len(), names(burn))?;
            return write!(f, ", {} on native kernels{}", native.len(), names(native));
        }

        write!(f, "{backend}: operator by operator")?;
        if !burn.is_empty() {
            write!(f, " ({} operator{plural} on burn-ndarray)", burn.len())?;
        }
        if let Some(obstacle) = obstacle {
            write!(f, ", because {obstacle}")?;
        }
        Ok(())
    }
}

/// The distinct names of operators in parentheses, after a space; nothing if there is none.
fn names(operators: &[String]) -> String {
    if operators.is_empty() {
        return String::new();
    }
    let distinct: BTreeSet<&str> = operators.iter().map(String::as_str).collect();
    format!(" ({})", Vec::from_iter(distinct).join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backend_is_named_and_near_names_are_suggested() {
        for backend in Backend::ALL {
            assert_eq!(backend.name().parse(), Ok(*backend));
        }
        let error = "natve".parse::<Backend>().unwrap_err();
        assert_eq!(error.to_string(), "no backend `natve` (did you mean `native`?)");
    }

    #[test]
    fn an_execution_on_burn_names_the_operators_of_each_side() {
        let execution = Execution {
            backend: Backend::Ndarray,
            executor: Executor::Plan { obstacle: None },
            burn_operators: ["Gemm", "Relu", "Gemm"].map(str::to_owned).into(),
            native_operators: vec!["TopK".to_owned()],
            batch_dependence: None,
        };
        let line = "ndarray: 3 operators on burn (Gemm, Relu), 1 on native kernels (TopK)";
        assert_eq!(execution.to_string(), line);
    }

    #[cfg(not(feature = "gpu"))]
    #[test]
    fn a_backend_that_the_build_lacks_names_its_feature() {
        let text = "backend `wgpu` is not built into this binary (build it with \
            `cargo build --release --features gpu`, \
            or use `native` or `ndarray`)";
        assert_eq!("wgpu".parse::<Backend>().unwrap_err().to_string(), text);
        assert_eq!(types::Error::from(Backend::Wgpu.ready().unwrap_err()).to_string(), text);
    }
}
