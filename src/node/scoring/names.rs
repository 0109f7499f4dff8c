//! Names of features, which exporters change: LightGBM and skl2onnx write `mean size` as `mean_size`.

/// The position of the column of this name; else of the only one with the same letters and digits, in any case.
pub fn find_feature<'a>(name: &str, columns: impl Iterator<Item = &'a str> + Clone) -> Option<usize> {
    columns.clone().position(|column| column == name).or_else(|| {
        let mut alike = columns.enumerate().filter(|(_, column)| letters(column).eq(letters(name)));
        alike.next().filter(|_| alike.next().is_none()).map(|(at, _)| at)
    })
}

fn letters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase)
}
