//! The beginning of a CSV file: what separates its cells, and what its columns are called.

use std::{
    collections::HashMap,
    io::{self, Read},
};

use embergrid_base::types::{Error, Result};

/// What separates cells, where nobody says it.
pub(super) const DELIMITERS: [u8; 4] = *b",;\t|";
/// How far the end of the first row is looked for.
const LONGEST_HEAD: usize = 1 << 20;

/// Reads up to the end of the second line, or a little further.
pub(super) fn head(source: &mut impl Read) -> io::Result<Vec<u8>> {
    let (mut head, mut part, mut lines) = (Vec::new(), [0; 4096], 0);
    while head.len() < LONGEST_HEAD && lines < 2 {
        let read = source.read(&mut part)?;
        if read == 0 {
            break;
        }
        lines += part[..read].iter().filter(|byte| **byte == b'\n').count();
        head.extend_from_slice(&part[..read]);
    }
    Ok(head)
}

/// The delimiter that Excel's first line `sep=;` announces. The line is emptied.
pub(super) fn take_announced(head: &mut Vec<u8>) -> Option<u8> {
    let [delimiter, b'\r' | b'\n', ..] = *head.strip_prefix(b"sep=")? else { return None };
    head.drain(.."sep=;".len());
    Some(delimiter)
}

/// The only usual delimiter outside of quotes in the header; of several, the only one that the first row has as often.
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
    let (header, row) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    let count = |line: &[u8], delimiter: u8| line.iter().filter(|byte| **byte == delimiter).count();
    let seen: Vec<u8> = DELIMITERS.into_iter().filter(|delimiter| header.contains(delimiter)).collect();
    let steady: Vec<u8> =
        seen.iter().copied().filter(|one| count(header, *one) == count(row, *one)).collect();
    match (&seen[..], &steady[..]) {
        ([], _) => Ok(b','),
        ([one], _) | (_, [one]) => Ok(*one),
        ([other, one, ..], _) => {
            let (one, other) = (one.escape_ascii(), other.escape_ascii());
            Err(Error::invalid(format!("the header may be separated by `{one}` or by `{other}`"))
                .hint(format!("say which: `--delimiter '{one}'`")))
        }
    }
}

/// Names under which the columns of a header are known: of equal ones the second is `name.1`, as pandas has it.
pub(super) fn column_names<'h>(header: impl IntoIterator<Item = &'h str>) -> Vec<String> {
    let mut repeats: HashMap<String, usize> = HashMap::new();
    let distinct = |name: &str| {
        let mut name = name.trim().to_owned();
        while let Some(number) = repeats.get_mut(&name).filter(|_| !name.is_empty()) {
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
