//! Recognises, by their magic bytes, files that are often mistaken for a supported model.
//!
//! This runs before a file is decoded, so that the user is told "it is a pickle" and what to do about it,
//! instead of getting a parser's error.

/// Describes the file and suggests a remedy; `None` if it may be a supported model.
pub(super) fn recognize(bytes: &[u8]) -> Option<&'static str> {
    // safetensors has no magic number. It begins with the length of a JSON object, in eight bytes.
    if bytes.get(4..10) == Some(b"\0\0\0\0{\"") {
        return Some(
            "it is safetensors, which holds weights but no computation: export a burn module with the crate \
             `embergrid-burn`, or load the model in Python and pass it to `grid.deploy`",
        );
    }

    let head = bytes.get(..512).unwrap_or(bytes).trim_ascii_start();
    let begins = |with: &[u8]| head.get(..with.len()).is_some_and(|head| head.eq_ignore_ascii_case(with));

    let known: [(&[&[u8]], &str); 11] = [
        (
            &[b"\x80\x02", b"\x80\x03", b"\x80\x04", b"\x80\x05"],
            "it is a pickle, which only Python can load: load it there, and pass the model to `grid.deploy`",
        ),
        (
            &[b"PK\x03\x04"],
            "it is a zip archive, as PyTorch and Keras write: load it in Python, and pass the model to \
             `grid.deploy`",
        ),
        (
            &[b"\x89HDF"],
            "it is HDF5, as Keras writes: load it in Python, and pass the model to `grid.deploy`",
        ),
        (
            &[b"x\x01", b"x\x5e", b"x\x9c", b"x\xda", b"BZh", b"\xfd7zXZ", b"\x04\x22\x4d\x18"],
            "it is compressed, as joblib's pickles are: unpack it, or load it in Python and pass the model \
             to `grid.deploy`",
        ),
        (
            &[b"CBM1"],
            "it is in CatBoost's native format: save it with `save_model(.., format=\"onnx\")`, which takes \
             only models without categorical features",
        ),
        (&[b"\x1f\x8b"], "it is compressed by gzip: unpack it"),
        (&[b"version https://git-lfs"], "it is a Git LFS pointer, not the file itself: run `git lfs pull`"),
        (&[b"<!doctype html", b"<html"], "it is a web page (HTML): was it downloaded without signing in?"),
        (
            &[b"<?xml", b"<pmml"],
            "it is XML, perhaps PMML, which cannot be deployed: deploy the model that it was written from",
        ),
        (
            &[b"binf"],
            "it is in XGBoost's old binary format: load it with XGBoost 3.0 or older, and save it as \
             model.json",
        ),
        (
            &[b"{\"name\": \"tree\"", b"{\"name\":\"tree\"", b"{\"name\":\"lightgbm\""],
            "it is a LightGBM JSON dump: save the model with the Booster's `save_model` as model.txt",
        ),
    ];

    known.into_iter().find(|(heads, _)| heads.iter().any(|with| begins(with))).map(|(_, what)| what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_are_no_models_are_named() {
        for (bytes, says) in [
            (&b"\x80\x04\x95"[..], "pickle"),
            (b"PK\x03\x04..", "zip"),
            (b"\x80\x02\0\0\0\0\0\0{\"w\":", "safetensors"),
            (b"version https://git-lfs.github.com/spec/v1\n", "Git LFS"),
            (b"\n<!DOCTYPE html><html>", "web page"),
            (b"binf\0", "old binary format"),
            (b"{\"name\": \"tree\", ", "dump"),
        ] {
            assert!(recognize(bytes).is_some_and(|what| what.contains(says)), "{says}");
        }
        for model in [&b"\x08\x08\x12"[..], b"{\"learner\"", b"tree\nversion=v4", b""] {
            assert_eq!(recognize(model), None);
        }
    }
}
