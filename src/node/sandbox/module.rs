//! Validates, compiles and instantiates the WebAssembly modules of entry processors.
//!
//! An entry processor is a user's code that reads and changes one row, so its module is not trusted.
//! [`Module::compile`] reserves memory first, checks the imports and exports, and instruments the code so
//! that a trap can name its function. An [`Instance`] has a linear memory of its own, and serves one call at
//! a time.

use std::{fmt::Display, sync::Arc};

use embergrid_api::resource::processor::check_module_size;
use embergrid_types::{Error, Result, shown_name};
use wasmi::{CompilationMode, Config, EnforcedLimits, Engine, ExternType, Global, Linker, Store, TypedFunc};
use wasmparser::{ExternalKind, Parser, Payload, TypeRef};

use super::{
    MAX_FUEL, footprint,
    imports::{self, Host, IMPORT_MODULE},
    locations::{CURRENT_FUNCTION, FunctionNames, Instrumented},
    memory::Limiter,
};
use crate::budget::Reservation;

const MAGIC: &[u8] = b"\0asm";
const PROCESS: &str = "process";
const MEMORY: &str = "memory";
/// The optional export that runs once for each instance, as in WASI's reactor model.
const INITIALIZE: &str = "_initialize";
/// The fuel (about one unit per instruction) of `_initialize`. It is small because that cannot be suspended.
const INITIALIZE_FUEL: u64 = MAX_FUEL / 10;
/// The largest element section, which each instance copies.
const MAX_ELEMENT_BYTES: usize = 32 << 10;
/// The interpreter's stack of one call.
const MAX_STACK_BYTES: usize = 256 << 10;
/// An instance whose memory has grown by more than this is not reused, so a module need not free what it
/// allocates.
const MAX_REUSED_GROWTH_BYTES: usize = 2 << 20;
const BUILD: &str = "build it with `cargo build --release --target wasm32-unknown-unknown`, as a `cdylib` \
                     that uses `export!` of the crate `embergrid-guest`";

/// A validated and compiled module. Each has an engine of its own, because an engine never frees code.
pub struct Module {
    module: wasmi::Module,
    linker: Linker<Host>,
    names: Arc<FunctionNames>,
    /// The reservation for the compiled code. Instances share it, because they keep that code alive.
    memory: Arc<Reservation>,
}

impl Module {
    /// Compiles all functions eagerly, so that no call pays for that. `reserve` is called first, with the
    /// estimated size of the compiled module.
    ///
    /// # Errors
    /// `invalid` if the bytes are no valid module, or it lacks an export, or imports from elsewhere; or that
    /// of `reserve`.
    pub fn compile(bytes: &[u8], reserve: impl FnOnce(usize) -> Result<Reservation>) -> Result<Module> {
        check_module_size(bytes.len())?;
        if !bytes.starts_with(MAGIC) {
            return Err(Error::invalid("the file is not a binary WebAssembly module").hint(BUILD));
        }

        let memory = reserve(footprint::of_module(bytes).map_err(malformed)?);
        let memory = Arc::new(memory.map_err(|error| error.within("the compiled module"))?);

        let engine = engine();
        wasmi::Module::validate(&engine, bytes).map_err(malformed)?;
        check_interface(bytes)?;

        let Instrumented { bytes, names } = Instrumented::new(bytes).map_err(malformed)?;
        let module = wasmi::Module::new(&engine, bytes).map_err(malformed)?;
        for name in [PROCESS, INITIALIZE] {
            let is_nullary = |export: ExternType| {
                export.func().is_some_and(|func| func.params().is_empty() && func.results().is_empty())
            };
            if !module.get_export(name).is_none_or(is_nullary) {
                return Err(Error::invalid(format!(
                    "the export `{name}` must be a function without parameters and results"
                )));
            }
        }

        Ok(Module {
            module,
            linker: imports::linker(&engine).map_err(malformed)?,
            names: Arc::new(names),
            memory,
        })
    }

    /// Creates an instance. It takes up to milliseconds.
    ///
    /// # Errors
    /// `invalid` if an import is unknown or has another type, the memory is too large, or `_initialize`
    /// fails; `overloaded` if `memory` cannot grow to its size.
    pub fn instantiate(&self, memory: Reservation) -> Result<Box<Instance>> {
        let mut store = Store::new(self.module.engine(), Host::new(Limiter::new(memory)?));
        store.limiter(|host| &mut host.limiter);
        let exports = self.link(&mut store).map_err(|error| {
            let cause = store.data_mut().take_failure();
            cause
                .unwrap_or_else(|| Error::invalid(error.to_string()))
                .within("the module cannot be instantiated")
        })?;

        let checked = || Error::internal("an export of the module is gone");
        let memory = exports.get_memory(&store, MEMORY).ok_or_else(checked)?;
        Ok(Box::new(Instance {
            process: exports.get_typed_func(&store, PROCESS).map_err(|_| checked())?,
            current_function: exports.get_global(&store, CURRENT_FUNCTION).ok_or_else(checked)?,
            names: self.names.clone(),
            _code: self.memory.clone(),
            initial_bytes: memory.data_size(&store),
            store,
        }))
    }

    fn link(&self, store: &mut Store<Host>) -> std::result::Result<wasmi::Instance, wasmi::Error> {
        store.set_fuel(INITIALIZE_FUEL)?;
        let exports = self.linker.instantiate_and_start(&mut *store, &self.module)?;
        store.data_mut().memory = exports.get_memory(&*store, MEMORY);
        if let Some(initialize) = exports.get_func(&*store, INITIALIZE) {
            initialize.call(store, &[], &mut [])?;
        }
        Ok(exports)
    }
}

fn engine() -> Engine {
    let mut config = Config::default();
    config.consume_fuel(true).compilation_mode(CompilationMode::Eager).wasm_multi_memory(false);
    config.enforced_limits(EnforcedLimits::strict()).set_max_stack_height(MAX_STACK_BYTES);
    // A branch that carries many values compiles to a copy of each, so a small module could take gigabytes.
    config.wasm_multi_value(false);
    // wasmi cannot resume a tail call of an import.
    config.wasm_tail_call(false);
    Engine::new(&config)
}

fn malformed(error: impl Display) -> Error {
    Error::invalid(format!("the module is not valid: {error}"))
        .hint("if the file is complete, build it for WebAssembly 2.0 without SIMD and multi-value")
}

/// Checks that the module imports only the node's functions, has the required exports, and keeps the limits
/// that wasmi has no setting for.
fn check_interface(bytes: &[u8]) -> Result<()> {
    let mut missing = vec![(PROCESS, ExternalKind::Func), (MEMORY, ExternalKind::Memory)];
    for payload in Parser::new(0).parse_all(bytes) {
        match payload.map_err(malformed)? {
            Payload::ImportSection(imports) => {
                let mut imports = imports.into_iter().flatten();
                if let Some(import) =
                    imports.find(|it| it.module != IMPORT_MODULE || !matches!(it.ty, TypeRef::Func(_)))
                {
                    let name = shown_name(import.name);
                    let module = shown_name(import.module);
                    return Err(Error::invalid(format!(
                        "the module imports `{name}` from `{module}`, but a processor has only the functions \
                         of `{IMPORT_MODULE}`"
                    ))
                    .hint(BUILD));
                }
            }
            Payload::ExportSection(exports) => {
                for export in exports.into_iter().flatten() {
                    missing.retain(|wanted| *wanted != (export.name, export.kind));
                }
            }
            Payload::ElementSection(elements) if elements.range().len() > MAX_ELEMENT_BYTES => {
                return Err(Error::invalid(format!(
                    "the module's element section has more than {MAX_ELEMENT_BYTES} bytes"
                )));
            }
            Payload::StartSection { .. } => {
                return Err(Error::invalid("the module has a start function")
                    .hint(format!("export it as `{INITIALIZE}`")));
            }
            _ => {}
        }
    }

    match missing.first() {
        Some((name, _)) => Err(Error::invalid(format!("the module does not export `{name}`")).hint(BUILD)),
        None => Ok(()),
    }
}

/// A module with its memory, between calls.
pub struct Instance {
    pub(super) store: Store<Host>,
    pub(super) process: TypedFunc<(), ()>,
    current_function: Global,
    names: Arc<FunctionNames>,
    _code: Arc<Reservation>,
    initial_bytes: usize,
}

impl Instance {
    /// The function that runs, or has run last.
    pub(super) fn location(&self) -> String {
        self.names.describe(self.current_function.get(&self.store).i32().unwrap_or_default().cast_unsigned())
    }

    /// Whether its memory has grown too much for it to be reused.
    pub(super) fn has_grown(&self) -> bool {
        let bytes = self.store.data().memory.map_or(0, |memory| memory.data_size(&self.store));
        bytes > self.initial_bytes + MAX_REUSED_GROWTH_BYTES
    }
}
