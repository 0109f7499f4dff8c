//! Matches feature names, which exporters change: LightGBM and skl2onnx write `mean size` as `mean_size`.

use std::collections::HashMap;

use embergrid_types::{Error, Result};

/// The index of the column with this name or, failing that, of the only one with the same letters and digits,
/// ignoring case.
pub fn find_feature<'a>(name: &str, columns: impl Iterator<Item = &'a str> + Clone) -> Option<usize> {
    if let Some(index) = columns.clone().position(|column| column == name) {
        return Some(index);
    }

    let mut alike = columns.enumerate().filter(|(_, column)| letters(column).eq(letters(name)));
    let (index, _) = alike.next()?;
    let is_unique = alike.next().is_none();
    is_unique.then_some(index)
}

fn letters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase)
}

/// Rejects a model's manifest if it lists a feature at another index than the model file does, which can
/// happen after retraining. `listed` are the names in the manifest, and `trained` those in the file.
pub fn check_order(listed: &[String], trained: &[String]) -> Result<()> {
    // A vector column fills several indices, so the lists cannot be compared.
    if listed.len() != trained.len() {
        return Ok(());
    }

    let indices: HashMap<String, usize> =
        trained.iter().map(|name| letters(name).collect()).zip(1..).collect();
    for ((name, own), at) in listed.iter().zip(trained).zip(1..) {
        if let Some(index) = indices.get(&letters(name).collect::<String>())
            && letters(name).ne(letters(own))
        {
            return Err(Error::invalid(format!(
                "`{name}` is feature {at} in the manifest, but feature {index} in the model file"
            ))
            .hint("list the features in training order, as `embergrid init` does"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_may_rename_features_but_not_move_them() {
        let check = |listed: [&str; 2]| {
            check_order(&listed.map(String::from), &["mean_size", "age"].map(String::from))
        };
        assert_eq!(check(["Mean Size", "years"]), Ok(()));
        assert!(check(["age", "Mean Size"]).is_err());
    }
}
