//! What fuzzing has kept is answered: every file of the corpus, by the checks with which it was found.

#[expect(unreachable_pub, reason = "to the fuzz targets, which share them, they are of another crate")]
#[path = "checks/mod.rs"]
mod checks;

use std::{fs, path::Path};

/// Every file of a target's corpus.
fn corpus(target: &str) -> Vec<(String, Vec<u8>)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz/corpus").join(target);
    let files = fs::read_dir(&folder).expect("a corpus").map(|file| file.expect("a file").path());
    let files: Vec<_> =
        files.map(|path| (path.display().to_string(), fs::read(path).expect("a file"))).collect();
    assert!(!files.is_empty(), "{target}");
    files
}

/// As the fuzzer does with targets that take text.
fn each_text(target: &str, read: fn(&str)) {
    for (_, bytes) in corpus(target) {
        if let Ok(text) = str::from_utf8(&bytes) {
            read(text);
        }
    }
}

fn each(target: &str, read: fn(&[u8])) {
    corpus(target).iter().for_each(|(_, bytes)| read(bytes));
}

/// The files named `valid_*` must be accepted, or the fuzzer would start from nothing.
fn each_counted(target: &str, read: fn(&[u8]) -> usize) {
    for (name, bytes) in corpus(target) {
        assert!(read(&bytes) > 0 || !name.contains("/valid_"), "{name}");
    }
}

#[test]
fn rows() {
    each("rows", checks::rows::read);
}

#[test]
fn expressions() {
    each_text("expressions", checks::expressions::read);
}

#[test]
fn documents() {
    each_text("documents", checks::documents::read);
}

#[test]
fn frames() {
    each("frames", checks::frames::read);
}

#[test]
fn peers() {
    each("peers", checks::peers::read);
}

#[test]
fn records() {
    each_counted("json", checks::records::json);
    each_counted("csv", checks::records::csv);
    each_counted("text", checks::records::text);
    each_counted("protobuf", checks::records::protobuf);
}

#[test]
fn parquet() {
    each_counted("parquet", checks::parquet::read);
}

#[cfg(feature = "kafka")]
#[test]
fn avro() {
    each_counted("avro", checks::avro::read);
}

#[cfg(feature = "postgres")]
#[test]
fn pgoutput() {
    each_counted("pgoutput", checks::pgoutput::read);
}

#[test]
fn samples() {
    each("sample", checks::models::sample);
}

#[test]
fn models() {
    use embergrid_engine::{Error, Format};

    for (target, format) in [
        ("onnx", Format::Onnx),
        ("xgboost_json", Format::Xgboost),
        ("xgboost_ubj", Format::Xgboost),
        ("lightgbm", Format::Lightgbm),
    ] {
        for (name, bytes) in corpus(target) {
            let given = checks::models::score(&bytes, format);
            assert!(!matches!(given, Err(Error::Panic { .. })), "{name}: {given:?}");
        }
    }
}
