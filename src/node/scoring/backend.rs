//! Selects the backend that runs a model, such as the native CPU code or a GPU. The model's own choice comes
//! first, then the node's setting, then the default for the model's file.

use embergrid_catalog::BackendKind;
use embergrid_engine::Options;
use embergrid_types::Result;

/// The options for loading a model that names the backend `named`, which overrides that of `defaults`. May
/// block while a GPU is initialised.
///
/// Fails if the backend is not built in or has no device. There is no fallback to another one.
pub fn options_for(named: Option<BackendKind>, defaults: &Options) -> Result<Options> {
    let mut options = *defaults;
    if let Some(named) = named {
        options.backend = Some(named.name().parse()?);
    }
    if let Some(backend) = options.backend {
        backend.ready()?;
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use embergrid_engine::Backend;

    use super::*;

    #[test]
    fn the_model_overrides_the_node() {
        let backend =
            |named, backend| options_for(named, &Options { backend, ..Options::default() }).unwrap().backend;
        assert_eq!(backend(None, None), None);
        assert_eq!(backend(None, Some(Backend::Ndarray)), Some(Backend::Ndarray));
        assert_eq!(backend(Some(BackendKind::Native), Some(Backend::Ndarray)), Some(Backend::Native));
        assert_eq!(backend(Some(BackendKind::Ndarray), None), Some(Backend::Ndarray));
    }
}
