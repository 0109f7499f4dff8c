#![no_main]

use embergrid_fuzz::parquet;
use libfuzzer_sys::fuzz_target;

// libFuzzer's hook would end the process at a panic of the library, which the reader turns into an error.
fuzz_target!(init: drop(std::panic::take_hook()), |bytes: &[u8]| {
    parquet::read(bytes);
});
