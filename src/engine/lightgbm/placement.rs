//! Sequence alignment of the lists in `pandas_categorical` with the columns, which the file does not name.
//!
//! Lists are in the order of their columns. But an ordered category is a number to LightGBM, a column of codes may be
//! categorical without a list, and of a constant column nothing is recorded. So the codes that training saw decide.

use std::{cmp::Ordering, collections::BTreeSet};

use embergrid_base::types::{Categories, CategoryValues};

/// The most cells of the alignment's table.
const MAX_CELLS: usize = 1 << 22;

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

    /// How much speaks for the list being this column's; none if it cannot be.
    fn evidence(self, list: &CategoryValues) -> Option<u32> {
        match self {
            Column::Codes { highest, is_categorical } if highest < list.len() => {
                // Weak evidence counts for texts alone: a wrong place for them is refused by the types of the columns.
                let is_exact = matches!(list, CategoryValues::Texts(_)) && highest + 1 == list.len();
                Some(if is_categorical { 4 } else { 1 } + u32::from(is_exact))
            }
            Column::Constant { is_categorical } => Some(if is_categorical { 4 } else { 0 }),
            Column::Codes { .. } | Column::Numbers => None,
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

/// The column of each list. `declared` is the parameter `categorical_feature`, as `2,5`. Fails unless one alignment is the best.
pub(super) fn columns(
    lists: &[Categories],
    infos: &[&str],
    declared: &str,
) -> Result<Vec<usize>, &'static str> {
    const MISFIT: &str = "its lists do not fit the columns";
    let spare = infos.len().checked_sub(lists.len()).ok_or(MISFIT)?;
    if lists.len().saturating_mul(spare + 1) > MAX_CELLS {
        return Err("it has too many lists");
    }
    let declared: BTreeSet<usize> = declared.split(',').filter_map(|at| at.parse().ok()).collect();
    let columns: Vec<_> =
        infos.iter().zip(0..).map(|(info, at)| Column::of(info, declared.contains(&at))).collect();
    // By the number of lists, and the most columns that are skipped.
    let mut table = vec![vec![Some(Best::default()); spare + 1]];
    for (at, list) in lists.iter().enumerate() {
        let mut best = None;
        let row = (0..=spare).map(|skipped| {
            if let (Some(before), Some(more)) =
                (table[at][skipped], columns[at + skipped].evidence(&list.values))
            {
                let here = Best { evidence: before.evidence + more, skipped, ..before };
                best = Some(best.map_or(here, |best| better(best, here)));
            }
            best
        });
        let row = row.collect();
        table.push(row);
    }
    let (mut places, mut skipped) = (vec![0; lists.len()], spare);
    for (at, place) in places.iter_mut().enumerate().rev() {
        let best = table[at + 1][skipped].ok_or(MISFIT)?;
        if best.is_tied {
            return Err(
                "a list fits several columns: train with unordered categories and without `categorical_feature`, or with codes alone",
            );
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
