//! Putting scores and rolling features into a row.

use super::{
    Builder, MAX_ROW_BYTES, RowRef, Scalar, Schema, Writer,
    builder::{mark, store},
    convert,
    layout::{Layout, Span},
};
use crate::types::Result;

/// A copy of `row` with these columns replaced; the rest, and the schema id if it can, stay as they are.
///
/// That costs one copy of the row and a store for each value. A row older than `schema` is repacked under `schema`.
pub fn with_scores(schema: &Schema, row: &[u8], scores: &[(usize, Scalar<'_>)]) -> Result<Vec<u8>> {
    let row = RowRef::trusted(schema, row)?;
    match patched(schema, row, scores)? {
        Some(bytes) => Ok(bytes),
        None => repacked(schema, row, scores),
    }
}

fn patched(schema: &Schema, row: RowRef<'_>, scores: &[(usize, Scalar<'_>)]) -> Result<Option<Vec<u8>>> {
    let layout = schema.layout();
    if row.schema_id() != layout.schema || row.bytes().len() < layout.variable_at {
        return Ok(None);
    }
    let added: usize = scores.iter().map(|(_, value)| variable_bytes(*value).len()).sum();
    let mut bytes = Vec::with_capacity(row.bytes().len() + added.min(MAX_ROW_BYTES));
    bytes.extend_from_slice(row.bytes());
    for (i, value) in scores {
        let (Some(column), Some(slot)) = (schema.columns().get(*i), schema.slot(*i)) else { return Ok(None) };

        let value = convert::fit(column, *value, None)?;
        match slot.span() {
            Span::Fixed { at, len } => store(&mut bytes[layout.fixed_at + at..][..len], value),
            Span::Variable { index } if splice(&mut bytes, layout, index, value).is_some() => {}
            Span::Variable { .. } => return Ok(None),
        }
        mark(&mut bytes, slot.rank(), value.is_null());
    }
    Ok(Some(bytes))
}

/// The bytes of a value in the variable section.
fn variable_bytes(value: Scalar<'_>) -> &[u8] {
    match value {
        Scalar::Str(text) => text.as_bytes(),
        Scalar::Bytes(bytes) => bytes,
        _ => &[],
    }
}

/// Replaces an element of the variable section. None if the row is malformed or gets too long.
fn splice(row: &mut Vec<u8>, layout: &Layout, index: usize, value: Scalar<'_>) -> Option<()> {
    let new = variable_bytes(value);
    let (head, variable) = row.split_at_mut(layout.variable_at);
    let (before, ends) = head[layout.offsets_at..].as_chunks_mut().0.split_at_mut(index);
    let offset = |end: &[u8; 4]| u32::from_le_bytes(*end) as usize;
    let start = before.last().map_or(0, offset);
    let old = variable.get(start..offset(ends.first()?))?.len();
    for end in ends {
        *end = ((offset(end) + new.len()).checked_sub(old)? as u32).to_le_bytes();
    }
    let at = layout.variable_at + start;
    row.splice(at..at + old, new.iter().copied());
    (row.len() <= MAX_ROW_BYTES).then_some(())
}

fn repacked(schema: &Schema, row: RowRef<'_>, scores: &[(usize, Scalar<'_>)]) -> Result<Vec<u8>> {
    let mut builder = Builder::of(schema, Writer::Grid);
    for (i, value) in row.values().enumerate().filter(|(_, value)| !value.is_null()) {
        builder.set(i, value)?;
    }
    for (i, value) in scores {
        builder.set(*i, *value)?;
    }
    builder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::samples;

    #[test]
    fn fixed_and_variable_scores_leave_the_rest_alone() {
        let schema = samples::schema();
        let bytes = samples::row(&schema);
        let before = RowRef::new(&schema, &bytes).unwrap();
        for scores in [
            &[(10, Scalar::F64(0.25))][..],
            &[(10, Scalar::F32(0.25)), (11, Scalar::Str("benign"))],
            &[(11, Scalar::Str(""))],
        ] {
            let scored = with_scores(&schema, &bytes, scores).unwrap();
            let after = RowRef::new(&schema, &scored).unwrap();
            assert!(before.values().zip(after.values()).take(10).all(|(a, b)| a == b));
            for (i, value) in scores {
                let expected = if *i == 10 { Scalar::F32(0.25) } else { *value };
                assert_eq!(after.value(*i), expected);
            }
            let cleared: Vec<_> = scores.iter().map(|(i, _)| (*i, Scalar::Null)).collect();
            assert_eq!(with_scores(&schema, &scored, &cleared).unwrap(), bytes);
        }
    }

    #[test]
    fn a_score_of_another_type_is_refused() {
        let schema = samples::schema();
        let error = with_scores(&schema, &samples::row(&schema), &[(10, Scalar::Str("x"))]).unwrap_err();
        assert_eq!(error.message, "the column `score` is f32: \"x\" is of another type");
    }
}
