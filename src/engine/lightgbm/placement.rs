//! Assigns the lists in `pandas_categorical` to columns by sequence alignment, since the file does not name
//! their columns.
//!
//! That line of a LightGBM file has a list of categories for each categorical column of the training data. A
//! category's *code* is its index in the list. The header's `feature_infos` describes what training saw in
//! each column: `[0:9]` is a range of numbers, `-1:0:1` are category codes, and `none` is a constant.
//!
//! The lists are in column order. But LightGBM treats an ordered category as a number, a column of codes may
//! be categorical without a list, and nothing is recorded about a constant column. So the codes seen in
//! training decide, and the file is rejected if they are ambiguous.
//!
//! [`columns`] aligns twice, by dynamic programming. The first pass finds the assignment with the most
//! evidence. The second checks that no other assignment is plausible, because a wrong one would silently
//! change predictions.

use std::{cmp::Ordering, collections::BTreeSet};

use embergrid_types::{Categories, CategoryValues};

/// The maximum size of the alignment table.
const MAX_CELLS: usize = 1 << 22;

pub(super) const MISFIT: &str = "its lists do not fit the columns";
const AMBIGUOUS: &str = "a list fits several columns: deploy the model from Python, or edit this last line \
    of the file so that it has an entry for every column, `null` for those without categories";

/// A column's entry in `feature_infos`.
#[derive(Clone, Copy)]
enum Column {
    /// Non-negative integers up to `highest`.
    Codes { highest: usize, is_categorical: bool },
    /// No tree reads it.
    Constant { is_categorical: bool },
    /// Numbers that cannot be codes, such as negative or fractional ones.
    Numbers,
}

impl Column {
    /// Parses an entry. `is_declared` tells whether the parameter `categorical_feature` lists the column.
    fn of(info: &str, is_declared: bool) -> Column {
        if info == "none" {
            return Column::Constant { is_categorical: is_declared };
        }

        let range = info.strip_prefix('[').and_then(|range| range.strip_suffix(']')?.split_once(':'));
        let highest = match range {
            Some((lowest, highest)) => lowest.parse::<usize>().and(highest.parse()).ok(),
            None => info.split(':').filter_map(|code| code.parse::<usize>().ok()).max(),
        };
        match highest {
            Some(highest) => Column::Codes { highest, is_categorical: range.is_none() },
            None => Column::Numbers,
        }
    }

    /// The highest code seen in training, plus one; `None` if the list cannot belong to this column.
    fn seen(self, list: &CategoryValues) -> Option<usize> {
        match self {
            Column::Codes { highest, .. } if highest < list.len() => Some(highest + 1),
            Column::Constant { .. } => Some(list.len().min(1)),
            Column::Codes { .. } | Column::Numbers => None,
        }
    }

    /// A score for assigning the list to this column; `None` if it cannot belong to it.
    fn evidence(self, list: &List<'_>) -> Option<u32> {
        let is_exact = self.seen(list.values)? == list.values.len();
        // A column that LightGBM treats as categorical far outweighs one whose numbers merely could be codes.
        Some(match self {
            Column::Codes { is_categorical, .. } => {
                (if is_categorical { 4 } else { 1 }) + u32::from(is_exact && list.has_words)
            }
            Column::Constant { is_categorical: true } => 4,
            Column::Constant { .. } | Column::Numbers => 0,
        })
    }

    /// Whether the list could plausibly belong to this column, although `chosen` scores higher.
    fn rivals(self, chosen: Column, list: &List<'_>) -> bool {
        let all = list.values.len();
        match (self.seen(list.values), chosen.seen(list.values)) {
            (Some(seen), Some(chosen)) if list.has_words => seen == all && chosen < all,
            // Both columns have the same codes. The file then cannot tell a column of plain codes next to an
            // ordered category from a category next to a count.
            (Some(seen), Some(chosen)) if seen == chosen && seen > 1 && !list.is_identity => true,
            // LightGBM drops rare categories, but is unlikely to drop the entire last quarter.
            (Some(seen), Some(chosen)) => seen > chosen || 4 * chosen < 3 * all,
            _ => false,
        }
    }
}

/// A list of categories whose column is not yet known.
struct List<'a> {
    values: &'a CategoryValues,
    /// Whether some categories are not numeric. Weaker evidence then suffices, since a wrong assignment fails
    /// the columns' type check.
    has_words: bool,
    /// Whether each category equals its code, as for a flag. Either assignment then gives the same codes.
    is_identity: bool,
}

impl<'a> List<'a> {
    fn of(Categories { values, .. }: &'a Categories) -> Self {
        let is_word = |text: &String| text.parse::<f64>().is_err();
        List {
            values,
            has_words: matches!(values, CategoryValues::Texts(texts) if texts.iter().any(is_word)),
            is_identity: matches!(values, CategoryValues::Integers(all) if all.iter().copied().eq(0..all.len() as i64)),
        }
    }
}

/// The best alignment of the first lists with the first columns.
#[derive(Clone, Copy, Default)]
struct Best {
    evidence: u32,
    /// Whether another alignment has the same evidence.
    is_tied: bool,
    /// Columns without a list before the last one with a list.
    skipped: usize,
}

/// Whether there is one entry per column, and each list is compatible with its column.
pub(super) fn fits(entries: &[Option<Categories>], infos: &[&str]) -> bool {
    let fits = |(entry, info): (&Option<Categories>, &&str)| {
        entry.as_ref().is_none_or(|list| Column::of(info, false).seen(&list.values).is_some())
    };
    entries.len() == infos.len() && entries.iter().zip(infos).all(fits)
}

/// The column of each list. `declared` is the parameter `categorical_feature`, as `2,5`. Fails if another
/// alignment is plausible.
pub(super) fn columns(
    lists: &[Categories],
    infos: &[&str],
    declared: &str,
) -> Result<Vec<usize>, &'static str> {
    let spare = infos.len().checked_sub(lists.len()).ok_or(MISFIT)?;
    if lists.len().saturating_mul(spare + 1) > MAX_CELLS {
        return Err("too many lists to match with the columns");
    }

    let declared: BTreeSet<usize> = declared.split(',').filter_map(|at| at.parse().ok()).collect();
    let columns: Vec<_> =
        infos.iter().zip(0..).map(|(info, at)| Column::of(info, declared.contains(&at))).collect();
    let lists: Vec<_> = lists.iter().map(List::of).collect();

    let places = align(lists.len(), spare, |list, column| columns[column].evidence(&lists[list]))?;
    // In the second pass, each list may go to its chosen column or to a rival, and all score 0. So if the
    // rivals allow another alignment, it ties and the call fails.
    align(lists.len(), spare, |list, column| {
        let chosen = places[list];
        (column == chosen || columns[column].rivals(columns[chosen], &lists[list])).then_some(0)
    })
}

/// The column of each list in the alignment with the highest total `evidence(list, column)`. `spare` columns
/// have no list.
fn align(
    lists: usize,
    spare: usize,
    evidence: impl Fn(usize, usize) -> Option<u32>,
) -> Result<Vec<usize>, &'static str> {
    // Indexed by the number of lists, then by the maximum number of skipped columns.
    let mut table = vec![vec![Some(Best::default()); spare + 1]];
    for list in 0..lists {
        let mut best = None;
        let mut row = Vec::with_capacity(spare + 1);
        for (skipped, before) in table[list].iter().enumerate() {
            if let (Some(before), Some(more)) = (*before, evidence(list, list + skipped)) {
                let here = Best { evidence: before.evidence + more, skipped, ..before };
                best = Some(best.map_or(here, |best| better(best, here)));
            }
            row.push(best);
        }
        table.push(row);
    }

    // Trace the best alignment back from the last list.
    let mut places = vec![0; lists];
    let mut skipped = spare;
    for (at, place) in places.iter_mut().enumerate().rev() {
        let best = table[at + 1][skipped].ok_or(MISFIT)?;
        if best.is_tied {
            return Err(AMBIGUOUS);
        }
        skipped = best.skipped;
        *place = at + skipped;
    }
    Ok(places)
}

fn better(a: Best, b: Best) -> Best {
    match a.evidence.cmp(&b.evidence) {
        Ordering::Greater => a,
        Ordering::Less => b,
        Ordering::Equal => Best { is_tied: true, ..a },
    }
}
