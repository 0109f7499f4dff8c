//! Sequence alignment of the lists in `pandas_categorical` with the columns, which the file does not name.
//!
//! Lists are in the order of their columns. But an ordered category is a number to LightGBM, a column of codes may be
//! categorical without a list, and of a constant column nothing is recorded. So the codes that training saw decide, and
//! where they leave a doubt the file is refused.

use std::{cmp::Ordering, collections::BTreeSet};

use embergrid_base::types::{Categories, CategoryValues};

/// The most cells of the alignment's table.
const MAX_CELLS: usize = 1 << 22;

pub(super) const MISFIT: &str = "its lists do not fit the columns";
const AMBIGUOUS: &str = "a list fits several columns: deploy the model from Python, or edit this last line of the file so that it \
    has an entry for every column, `null` for those without categories";

/// What `feature_infos` says of a column.
#[derive(Clone, Copy)]
enum Column {
    /// Whole numbers from 0 or more to `highest`.
    Codes {
        highest: usize,
        is_categorical: bool,
    },
    /// No tree reads it.
    Constant {
        is_categorical: bool,
    },
    Numbers,
}

impl Column {
    fn of(info: &str, is_declared: bool) -> Column {
        let range = info.strip_prefix('[').and_then(|range| range.strip_suffix(']')?.split_once(':'));
        let highest = match range {
            _ if info == "none" => return Column::Constant { is_categorical: is_declared },
            Some((lowest, highest)) => lowest.parse::<usize>().and(highest.parse()).ok(),
            None => info.split(':').filter_map(|code| code.parse::<usize>().ok()).max(),
        };
        highest.map_or(Column::Numbers, |highest| Column::Codes { highest, is_categorical: range.is_none() })
    }

    /// The number of codes up to the highest that training saw; none if the list cannot be this column's.
    fn seen(self, list: &CategoryValues) -> Option<usize> {
        match self {
            Column::Codes { highest, .. } if highest < list.len() => Some(highest + 1),
            Column::Constant { .. } => Some(list.len().min(1)),
            Column::Codes { .. } | Column::Numbers => None,
        }
    }

    /// How much speaks for the list being this column's; none if it cannot be.
    fn evidence(self, list: &List<'_>) -> Option<u32> {
        let is_exact = self.seen(list.values)? == list.values.len();
        Some(match self {
            Column::Codes { is_categorical, .. } => {
                (if is_categorical { 4 } else { 1 }) + u32::from(is_exact && list.has_words)
            }
            Column::Constant { is_categorical: true } => 4,
            Column::Constant { .. } | Column::Numbers => 0,
        })
    }

    /// Whether the list may be this column's, although more speaks for `chosen`.
    fn rivals(self, chosen: Column, list: &List<'_>) -> bool {
        let all = list.values.len();
        match (self.seen(list.values), chosen.seen(list.values)) {
            (Some(seen), Some(chosen)) if list.has_words => seen == all && chosen < all,
            // Plain codes beside an ordered category of as many values look like a category beside a count.
            (Some(seen), Some(chosen)) if seen == chosen && seen > 1 && !list.is_identity => true,
            // LightGBM leaves out rare categories, but hardly the last quarter of all.
            (Some(seen), Some(chosen)) => seen > chosen || 4 * chosen < 3 * all,
            _ => false,
        }
    }
}

/// The categories of a column that is yet to be found.
struct List<'a> {
    values: &'a CategoryValues,
    /// Whether some are no numbers. Then weaker evidence will do: a wrong place is refused by the types of the columns.
    has_words: bool,
    /// Whether each is its own code, as of a flag. Then either place gives the same codes.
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
    is_tied: bool,
    /// Columns without a list before the last one with a list.
    skipped: usize,
}

/// Whether there is an entry for every column, and each list can be that of its column.
pub(super) fn fits(entries: &[Option<Categories>], infos: &[&str]) -> bool {
    let fits = |(entry, info): (&Option<Categories>, &&str)| {
        entry.as_ref().is_none_or(|list| Column::of(info, false).seen(&list.values).is_some())
    };
    entries.len() == infos.len() && entries.iter().zip(infos).all(fits)
}

/// The column of each list. `declared` is the parameter `categorical_feature`, as `2,5`. Fails if another alignment is plausible.
pub(super) fn columns(
    lists: &[Categories],
    infos: &[&str],
    declared: &str,
) -> Result<Vec<usize>, &'static str> {
    let spare = infos.len().checked_sub(lists.len()).ok_or(MISFIT)?;
    if lists.len().saturating_mul(spare + 1) > MAX_CELLS {
        return Err("it has too many lists");
    }
    let declared: BTreeSet<usize> = declared.split(',').filter_map(|at| at.parse().ok()).collect();
    let columns: Vec<_> =
        infos.iter().zip(0..).map(|(info, at)| Column::of(info, declared.contains(&at))).collect();
    let lists: Vec<_> = lists.iter().map(List::of).collect();
    let places = align(lists.len(), spare, |list, column| columns[column].evidence(&lists[list]))?;
    // Any second alignment, through rivals, ties with it.
    align(lists.len(), spare, |list, column| {
        let chosen = places[list];
        (column == chosen || columns[column].rivals(columns[chosen], &lists[list])).then_some(0)
    })
}

/// The column of each list in the alignment with the most evidence, which is given by list and column. `spare` columns have no list.
fn align(
    lists: usize,
    spare: usize,
    evidence: impl Fn(usize, usize) -> Option<u32>,
) -> Result<Vec<usize>, &'static str> {
    // By the number of lists, and the most columns that are skipped.
    let mut table = vec![vec![Some(Best::default()); spare + 1]];
    for at in 0..lists {
        let mut best = None;
        let row = (0..=spare).map(|skipped| {
            if let (Some(before), Some(more)) = (table[at][skipped], evidence(at, at + skipped)) {
                let here = Best { evidence: before.evidence + more, skipped, ..before };
                best = Some(best.map_or(here, |best| better(best, here)));
            }
            best
        });
        let row = row.collect();
        table.push(row);
    }
    let (mut places, mut skipped) = (vec![0; lists], spare);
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
