#![no_main]

use embergrid_fuzz::avro;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    avro::read(bytes);
});
