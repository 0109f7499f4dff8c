//! The header of a CSV file: delimiter detection and column names.

use std::{
    collections::HashMap,
    io::{self, Read},
};

use embergrid_types::{Error, Result};

/// The delimiters that are detected.
pub(super) const DELIMITERS: [u8; 4] = *b",;\t|";
/// The maximum number of bytes read ahead to detect the delimiter.
const MAX_HEAD_BYTES: usize = 1 << 20;

/// Reads up to the end of the second line, or a little further.
pub(super) fn head(source: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    let mut part = [0; 4096];
    let mut lines = 0;
    while head.len() < MAX_HEAD_BYTES && lines < 2 {
        let read = source.read(&mut part)?;
        if read == 0 {
            break;
        }
        lines += part[..read].iter().filter(|byte| **byte == b'\n').count();
        head.extend_from_slice(&part[..read]);
    }
    Ok(head)
}

/// Returns the delimiter that a first line such as Excel's `sep=;` announces, and leaves that line empty.
pub(super) fn take_announced(head: &mut Vec<u8>) -> Option<u8> {
    let [delimiter, b'\r' | b'\n', ..] = *head.strip_prefix(b"sep=")? else { return None };
    head.drain(.."sep=;".len());
    Some(delimiter)
}

/// Detects the delimiter from the characters of the header that are outside of quotes. If the header has
/// several candidates, as `id;a, cm` does, the delimiter is the only one that occurs equally often in the
/// first row.
pub(super) fn find_delimiter(head: &[u8]) -> Result<u8> {
    let mut is_quoted = false;
    let unquoted: Vec<u8> = head
        .iter()
        .copied()
        .filter(|byte| {
            is_quoted ^= *byte == b'"';
            !is_quoted
        })
        .collect();
    let mut lines = unquoted.split(|byte| b"\r\n".contains(byte)).filter(|line| !line.is_empty());
    let header = lines.next().unwrap_or_default();
    let row = lines.next().unwrap_or_default();

    let count = |line: &[u8], delimiter: u8| line.iter().filter(|byte| **byte == delimiter).count();
    let seen: Vec<u8> = DELIMITERS.into_iter().filter(|delimiter| header.contains(delimiter)).collect();
    let steady: Vec<u8> =
        seen.iter().copied().filter(|one| count(header, *one) == count(row, *one)).collect();

    match (&seen[..], &steady[..]) {
        ([], _) => Ok(b','),
        ([one], _) | (_, [one]) => Ok(*one),
        ([other, one, ..], _) => {
            let one = one.escape_ascii();
            let other = other.escape_ascii();
            Err(Error::invalid(format!("the header may be separated by `{one}` or by `{other}`"))
                .hint(format!("choose one, such as `--delimiter '{one}'`")))
        }
    }
}

/// Makes the names of a header unique as pandas does: the second `name` becomes `name.1`.
pub(super) fn column_names<'h>(header: impl IntoIterator<Item = &'h str>) -> Vec<String> {
    let mut repeats: HashMap<String, usize> = HashMap::new();
    let distinct = |name: &str| {
        let mut name = name.trim().to_owned();
        while let Some(number) = repeats.get_mut(&name)
            && !name.is_empty()
        {
            *number += 1;
            name = format!("{name}.{number}");
        }
        repeats.insert(name.clone(), 0);
        name
    };
    header.into_iter().map(distinct).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_of_one_name_are_numbered() {
        assert_eq!(column_names(["a", " b", "a", "", "a", ""]), ["a", "b", "a.1", "", "a.2", ""]);
    }
}
