#![no_main]

use embergrid_fuzz::pgoutput;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    pgoutput::read(bytes);
});
