//! The AVX-512 kernel of QuickScorer, which finds the leaves that 64 rows reach in a small decision tree.
//!
//! Leaves are numbered from left to right. Every split is evaluated for all rows, 16 per vector, and a row
//! that goes right *strikes* the leaves of the left subtree from its bitmask. The row's leaf is the first
//! that is not struck. A lane has 32 bits, so the up to 64 leaves are handled in two halves. The result is
//! the leaf's *payload*, a weight or an index that its cell stores in place of a threshold.

use std::arch::x86_64::{__m512, __m512i, _CMP_NLE_UQ};

use pulp::{NullaryFnOnce, Simd, cast, x86::V4};

use super::{
    super::{
        layout::{Cell, Index, index},
        scalar::Scalar,
    },
    Half, LEAVES, ROWS, SmallTree,
};

/// The number of vectors that hold all rows.
const REGISTERS: usize = ROWS / 16;

/// Whether the CPU supports AVX-512.
pub(super) fn is_at_hand() -> bool {
    V4::try_new().is_some()
}

/// See [`SmallTree::reach`]. Returns false if the CPU lacks AVX-512.
pub(super) fn reach<X: Scalar, I: Index>(
    tree: SmallTree<'_>,
    cells: &[Cell<X, I>],
    rows: &[[f32; ROWS]],
    reached: &mut [f32; ROWS],
) -> bool {
    let simd = V4::try_new();
    if let Some(simd) = simd {
        Simd::vectorize(simd, Reach { simd, tree, cells, rows, reached });
    }
    simd.is_some()
}

struct Reach<'a, X, I> {
    simd: V4,
    tree: SmallTree<'a>,
    cells: &'a [Cell<X, I>],
    rows: &'a [[f32; ROWS]],
    reached: &'a mut [f32; ROWS],
}

impl<X: Scalar, I: Index> NullaryFnOnce for Reach<'_, X, I> {
    type Output = ();

    #[inline(always)]
    fn call(self) {
        let avx = self.simd.avx512f;
        let mut kept = [0.0; LEAVES];
        for (kept, leaf) in kept.iter_mut().zip(self.tree.leaves) {
            *kept = single(self.cells[usize::from(*leaf)].threshold);
        }
        let [first, second, third, fourth]: [__m512; LEAVES / 16] = cast(kept);

        let [low, high] = self.tree.halves;
        let struck = self.strike(low);
        let mut reached = [avx._mm512_setzero_ps(); REGISTERS];
        for (reached, struck) in reached.iter_mut().zip(struck) {
            *reached = self.pick(struck, first, second);
        }

        // A row for which all of the first 32 leaves are struck ends in the second half.
        if self.tree.leaves.len() > 32 {
            let all = avx._mm512_set1_epi32(-1);
            for ((reached, low), high) in reached.iter_mut().zip(struck).zip(self.strike(high)) {
                let is_high = avx._mm512_cmpeq_epi32_mask(low, all);
                *reached = avx._mm512_mask_blend_ps(is_high, *reached, self.pick(high, third, fourth));
            }
        }
        *self.reached = cast(reached);
    }
}

impl<X: Scalar, I: Index> Reach<'_, X, I> {
    /// For each row, the bitmask of the unreachable leaves among the 32 of this half.
    #[inline(always)]
    fn strike(&self, half: Half<'_>) -> [__m512i; REGISTERS] {
        let avx = self.simd.avx512f;
        let mut struck = [avx._mm512_setzero_si512(); REGISTERS];
        for (left, split) in half.lefts.iter().zip(half.splits) {
            let cell = &self.cells[usize::from(*split)];
            let threshold = avx._mm512_set1_ps(single(cell.threshold));
            let left = avx._mm512_set1_epi32(left.cast_signed());
            let values: [__m512; REGISTERS] = cast(self.rows[index(cell.slot)]);
            for (struck, values) in struck.iter_mut().zip(values) {
                let goes_right = avx._mm512_cmp_ps_mask::<_CMP_NLE_UQ>(values, threshold);
                *struck = avx._mm512_mask_or_epi32(*struck, goes_right, *struck, left);
            }
        }
        struck
    }

    /// The payload of the first of 32 leaves that is not masked out. `first` and `second` hold 16 payloads
    /// each.
    #[inline(always)]
    fn pick(&self, struck: __m512i, first: __m512, second: __m512) -> __m512 {
        let avx = self.simd.avx512f;
        // `!struck & (struck + 1)` isolates the lowest bit that is not set.
        let next = avx._mm512_add_epi32(struck, avx._mm512_set1_epi32(1));
        let leaf = avx._mm512_andnot_si512(struck, next);
        let above = self.simd.avx512cd._mm512_lzcnt_epi32(leaf);
        let number = avx._mm512_sub_epi32(avx._mm512_set1_epi32(31), above);
        avx._mm512_permutex2var_ps(first, number, second)
    }
}

/// Converts without loss: `X` is `f32` here.
#[inline(always)]
fn single<X: Scalar>(value: X) -> f32 {
    let value: f64 = value.into();
    value as f32
}
