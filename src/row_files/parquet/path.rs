//! Resolves a path such as `tags[1]` into the lists and maps of a Parquet file.
//!
//! [`Place::find`] follows the path through the schema once, and [`Place::cell`] then picks the value out of
//! each row. Only the leaf column at the end of the path is read, and the keys of the maps on its way.

use ::parquet::{
    basic::{ConvertedType, Repetition},
    schema::types::Type,
};
use embergrid_base::row::Scalar;
use embergrid_definitions::expr::Step;

use super::{Value, column::Cell};

/// The location of one value in each row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub(super) field: usize,
    /// One for each list or map around the value, outermost first.
    pub(super) picks: Vec<Pick>,
}

/// The choice of one item of a list or a map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Pick {
    Index(usize),
    Key { field: usize, key: String },
}

/// The repetition level and the value of one item of a leaf column. An empty or null list has one entry,
/// which is null.
pub(super) type Entry = (i16, Cell);

impl Place {
    /// The whole value of a field.
    pub fn of(field: usize) -> Self {
        Place { field, picks: Vec::new() }
    }

    /// Follows steps from a list or a map whose first leaf column is `leaf`, and consumes those that the
    /// schema has. `field_of` gives the field that has the entries of a leaf.
    pub(super) fn find(
        mut node: &Type,
        mut leaf: usize,
        steps: &mut &[Step],
        field_of: &mut dyn FnMut(usize) -> usize,
    ) -> Option<Self> {
        use ConvertedType::{LIST, MAP, MAP_KEY_VALUE};
        let mut picks = Vec::new();
        // A repeated node outside an annotated list is both the list and its element.
        let mut is_bare_list = is_repeated(node);
        while is_bare_list || node.is_group() {
            match (node.get_basic_info().converted_type(), steps.first()?) {
                (annotation, Step::Element(number)) if is_bare_list || annotation == LIST => {
                    // A path counts elements from 1.
                    picks.push(Pick::Index(number.checked_sub(1)?));
                    if !std::mem::take(&mut is_bare_list) {
                        node = element(child(node, 0)?);
                    }
                }
                (annotation, _) if is_bare_list || annotation == LIST => return None,
                (MAP | MAP_KEY_VALUE, step) => {
                    let pair =
                        child(node, 0).filter(|pair| child(pair, 0).is_some_and(Type::is_primitive))?;
                    let key = match step {
                        Step::Member(name) => name.clone(),
                        Step::Element(number) => number.to_string(),
                    };
                    picks.push(Pick::Key { field: field_of(leaf), key });
                    // The keys are the first leaf of a map, and the values follow.
                    node = child(pair, 1)?;
                    leaf += 1;
                }
                (_, Step::Member(name)) => {
                    let at = node.get_fields().iter().position(|member| member.name() == name)?;
                    leaf += node.get_fields()[..at].iter().map(|member| leaves(member)).sum::<usize>();
                    node = child(node, at)?;
                    is_bare_list = is_repeated(node);
                }
                (_, Step::Element(_)) => return None,
            }
            *steps = &steps[1..];
        }

        Some(Place { field: field_of(leaf), picks })
    }

    /// The fields that a reader must select for it.
    pub fn fields(&self) -> impl Iterator<Item = usize> {
        let keys = self.picks.iter().filter_map(|pick| match pick {
            Pick::Index(_) => None,
            Pick::Key { field, .. } => Some(*field),
        });
        keys.chain([self.field])
    }

    /// The cell at this place in one row, or `None` if a list or a map lacks the item. `cell_of` returns the
    /// row's cell for a field.
    pub(super) fn cell<'a>(&self, cell_of: impl Fn(usize) -> &'a Cell) -> Option<&'a Cell> {
        if self.picks.is_empty() {
            return Some(cell_of(self.field));
        }

        let mut indices = Vec::with_capacity(self.picks.len());
        for pick in &self.picks {
            let index = match pick {
                Pick::Index(index) => *index,
                Pick::Key { field, key } => {
                    item(cell_of(*field), &indices)?.iter().position(|(_, cell)| is_key(cell, key))?
                }
            };
            indices.push(index);
        }
        item(cell_of(self.field), &indices)?.first().map(|(_, cell)| cell)
    }
}

/// The entries of the item with these indices. An item at depth `d` begins at each repetition level of at
/// most `d`.
fn item<'a>(cell: &'a Cell, indices: &[usize]) -> Option<&'a [Entry]> {
    let Cell::Entries(entries) = cell else { return None };
    (1_i16..).zip(indices).try_fold(&entries[..], |entries, (depth, index)| {
        entries.chunk_by(|_, next| next.0 > depth).nth(*index)
    })
}

fn is_key(cell: &Cell, key: &str) -> bool {
    match cell.value() {
        Ok(Value::Text(text) | Value::Scalar(Scalar::Str(text))) => text == key,
        Ok(Value::Scalar(Scalar::Bytes(bytes))) => bytes == key.as_bytes(),
        Ok(Value::Scalar(Scalar::I32(number))) => key.parse() == Ok(number),
        Ok(Value::Scalar(Scalar::I64(number))) => key.parse() == Ok(number),
        _ => false,
    }
}

/// The element of a list. By the format's rules for old files, it may be the repeated node itself.
fn element(repeated: &Type) -> &Type {
    let is_wrapper =
        child(repeated, 1).is_none() && repeated.name() != "array" && !repeated.name().ends_with("_tuple");
    child(repeated, 0).filter(|only| is_wrapper && !is_repeated(only)).unwrap_or(repeated)
}

fn child(node: &Type, at: usize) -> Option<&Type> {
    if node.is_group() { node.get_fields().get(at).map(|child| &**child) } else { None }
}

fn is_repeated(node: &Type) -> bool {
    let info = node.get_basic_info();
    info.has_repetition() && info.repetition() == Repetition::REPEATED
}

fn leaves(node: &Type) -> usize {
    if node.is_group() { node.get_fields().iter().map(|child| leaves(child)).sum() } else { 1 }
}
