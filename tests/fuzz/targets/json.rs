#![no_main]

use embergrid_fuzz::records;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    records::json(bytes);
});
