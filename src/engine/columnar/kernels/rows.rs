//! Kernels that pass complete rows to other code: forests, and functions that are not vectorised.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::{
    columnar::{Builder, Term},
    forest::{self, Forest, Scalar},
};

impl Builder {
    /// Evaluates the forest, producing one column per target.
    pub(crate) fn forest<X: Scalar>(
        &mut self,
        forest: Arc<Forest<X>>,
        features: &[Term],
    ) -> Option<Vec<Term>> {
        self.cost.work += forest.steps();
        self.min_lanes = forest::TILE;
        self.emit([features], forest.targets(), move |tile, [columns], out| {
            forest.sum_columns(columns, tile.rows, tile.lanes, out);
            tile.pad(out);
            Some(())
        })
    }

    /// Calls `function` for each row, with a buffer for its `width` results. A call costs at most `work`
    /// units.
    pub(crate) fn each_row(
        &mut self,
        terms: &[Term],
        width: usize,
        work: usize,
        function: impl Fn(&[f64], &mut [f64]) + Send + Sync + 'static,
    ) -> Option<Vec<Term>> {
        self.cost.work += work;
        let len = terms.len();
        self.emit([terms], width, move |tile, [columns], out| {
            let mut both = SmallVec::<[f64; 16]>::from_elem(0.0, len + width);
            let (row, results) = both.split_at_mut(len);
            for lane in 0..tile.rows {
                row.iter_mut()
                    .enumerate()
                    .for_each(|(index, value)| *value = columns[index * tile.lanes + lane]);
                function(row, results);
                results.iter().enumerate().for_each(|(index, value)| out[index * tile.lanes + lane] = *value);
            }
            tile.pad(out);
            Some(())
        })
    }
}
