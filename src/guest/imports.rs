//! The functions that a processor's WebAssembly module imports from the grid, as
//! `docs/reference/processors.md` specifies them.
//!
//! A `get_*` function other than `get_time` returns only the length of its result, in bytes. [`receive`] then
//! copies the result.

#![allow(unsafe_code, reason = "calls across the boundary of the sandbox")]

// SAFETY: the grid checks every range against the module's memory, and only `read_result` writes to it.
#[link(wasm_import_module = "embergrid_v1")]
unsafe extern "C" {
    pub(crate) safe fn get_key() -> usize;
    pub(crate) safe fn get_argument() -> usize;
    pub(crate) safe fn get_row(names: *const u8, len: usize) -> usize;
    pub(crate) safe fn get_features(names: *const u8, len: usize) -> usize;
    pub(crate) safe fn get_score(request: *const u8, len: usize) -> usize;
    pub(crate) safe fn get_time() -> i64;
    fn read_result(buffer: *mut u8, len: usize);
    pub(crate) safe fn set_row(columns: *const u8, len: usize);
    pub(crate) safe fn remove_row();
    pub(crate) safe fn set_reply(value: *const u8, len: usize);
    pub(crate) safe fn refuse(message: *const u8, len: usize);
    pub(crate) safe fn panic(message: *const u8, len: usize);
}

/// Calls an import that takes bytes.
pub(crate) fn send<T>(import: extern "C" fn(*const u8, usize) -> T, bytes: &[u8]) -> T {
    import(bytes.as_ptr(), bytes.len())
}

/// Copies the result of the last `get_*` into the buffer.
#[inline]
pub(crate) fn receive(buffer: &mut [u8]) {
    // SAFETY: the grid writes at most `len` bytes.
    unsafe { read_result(buffer.as_mut_ptr(), buffer.len()) }
}
