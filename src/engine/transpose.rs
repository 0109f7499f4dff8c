//! Matrix transposition, in SIMD blocks if the CPU has AVX2.
//!
//! Tensors are row-major, but a columnar program stores each element of a row as a column with one value (a
//! *lane*) per row. Its inputs pass through [`to_columns`], and its outputs through [`to_rows`].

use pulp::bytemuck::Pod;

/// Writes element `column` of `row(number)` to `out[column * stride + number]`, for all `rows` and `columns`.
#[inline(always)]
pub(crate) fn transpose<'a, T: Pod>(
    row: impl Fn(usize) -> &'a [T],
    [rows, columns]: [usize; 2],
    out: &mut [T],
    stride: usize,
) {
    #[cfg(target_arch = "x86_64")]
    if let (4.., 4.., Some(simd)) = (rows, columns, pulp::x86::V3::try_new()) {
        return simd.vectorize(
            #[inline(always)]
            || match (size_of::<T>(), rows) {
                (4, 8..) => avx::in_blocks::<T, 8>(simd, row, [rows, columns], out, stride),
                _ => avx::in_blocks::<T, 4>(simd, row, [rows, columns], out, stride),
            },
        );
    }

    for number in 0..rows {
        for (column, value) in row(number)[..columns].iter().enumerate() {
            out[column * stride + number] = *value;
        }
    }
}

/// Turns rows of `width` elements into columns of `lanes` elements. Lanes beyond the rows are left as they
/// are.
pub(crate) fn to_columns<T: Pod>(rows: &[T], width: usize, columns: &mut [T], lanes: usize) {
    fn deinterleave<T: Copy, const WIDTH: usize>(rows: &[T], columns: &mut [T], lanes: usize) {
        for index in 0..WIDTH {
            let column = columns[index * lanes..].iter_mut();
            column.zip(rows.as_chunks::<WIDTH>().0).for_each(|(value, row)| *value = row[index]);
        }
    }

    match (width, lanes) {
        (1, _) | (_, 1) => columns[..rows.len()].copy_from_slice(rows),
        (2, _) => deinterleave::<T, 2>(rows, columns, lanes),
        (3, _) => deinterleave::<T, 3>(rows, columns, lanes),
        _ => transpose(move |row| &rows[row * width..], [rows.len() / width, width], columns, lanes),
    }
}

/// The inverse of [`to_columns`].
pub(crate) fn to_rows<T: Pod>(columns: &[T], lanes: usize, rows: &mut [T], width: usize) {
    fn interleave<T: Copy, const WIDTH: usize>(columns: &[T], lanes: usize, rows: &mut [T]) {
        let rows = rows.as_chunks_mut::<WIDTH>().0;
        let columns: [&[T]; WIDTH] = std::array::from_fn(|index| &columns[index * lanes..][..rows.len()]);
        for (lane, row) in rows.iter_mut().enumerate() {
            *row = std::array::from_fn(|index| columns[index][lane]);
        }
    }

    match (width, lanes) {
        (1, _) | (_, 1) => rows.copy_from_slice(&columns[..rows.len()]),
        (2, _) => interleave::<T, 2>(columns, lanes, rows),
        (3, _) => interleave::<T, 3>(columns, lanes, rows),
        _ => transpose(move |column| &columns[column * lanes..], [width, rows.len() / width], rows, width),
    }
}

#[cfg(target_arch = "x86_64")]
mod avx {
    use std::arch::x86_64::{__m128, __m256, __m256d};

    use pulp::{
        bytemuck::{Pod, cast, cast_slice, pod_read_unaligned},
        x86::V3,
    };

    /// Blocks of `ROWS` rows and four columns. The last block in each direction overlaps the one before it.
    #[inline(always)]
    pub(super) fn in_blocks<'a, T: Pod, const ROWS: usize>(
        simd: V3,
        row: impl Fn(usize) -> &'a [T],
        [rows, columns]: [usize; 2],
        out: &mut [T],
        stride: usize,
    ) {
        assert!(columns >= 4 && rows >= ROWS, "there is a whole block");
        // A stride that cannot overflow lets the compiler check the bounds once for a block.
        let stride = u32::try_from(stride).expect("a tile is small") as usize;

        for block in 0..rows.div_ceil(ROWS) {
            let top = (block * ROWS).min(rows - ROWS);
            let mut lines = [&[][..]; ROWS];
            for (number, line) in lines.iter_mut().enumerate() {
                *line = &row(top + number)[..columns];
            }

            // Indexing chunks, unlike slicing at an offset, leaves no bounds check on the rows in this loop.
            for chunk in 0..columns / 4 {
                let row = |number: usize| &lines[number].as_chunks::<4>().0[chunk];
                transpose_strip::<T, ROWS>(simd, row, &mut out[chunk * 4 * stride + top..], stride);
            }
            if !columns.is_multiple_of(4) {
                let left = columns - 4;
                let row = |number: usize| &lines[number][left..].as_chunks::<4>().0[0];
                transpose_strip::<T, ROWS>(simd, row, &mut out[left * stride + top..], stride);
            }
        }
    }

    /// Writes the four columns of one block to `out`, `stride` elements apart.
    #[inline(always)]
    fn transpose_strip<'a, T: Pod, const ROWS: usize>(
        simd: V3,
        row: impl Fn(usize) -> &'a [T; 4],
        out: &mut [T],
        stride: usize,
    ) {
        let turned = if size_of::<T>() == 4 { singles::<T, ROWS>(simd, row) } else { doubles(simd, row) };
        let out = &mut out[..3 * stride + ROWS];
        for (column, register) in turned.into_iter().enumerate() {
            let start = column * stride;
            out[start..start + ROWS].copy_from_slice(&cast_slice(&[register])[..ROWS]);
        }
    }

    /// A vector of the first 16 bytes of each slice.
    #[inline(always)]
    fn halves<T: Pod>(simd: V3, low: &[T], high: &[T]) -> __m256 {
        let load = |values: &[T]| pod_read_unaligned::<__m128>(cast_slice(&values[..16 / size_of::<T>()]));
        simd.avx._mm256_set_m128(load(high), load(low))
    }

    /// Four columns of four or eight rows of 32-bit elements.
    #[inline(always)]
    fn singles<'a, T: Pod, const ROWS: usize>(simd: V3, row: impl Fn(usize) -> &'a [T; 4]) -> [__m256; 4] {
        let avx = simd.avx;
        let mut rows = [avx._mm256_setzero_ps(); 4];
        for (number, pair) in rows.iter_mut().enumerate() {
            *pair = halves::<T>(simd, row(number), row((number + 4) % ROWS));
        }
        let [a, b, c, d] = rows;
        let ac_low = avx._mm256_unpacklo_ps(a, c);
        let ac_high = avx._mm256_unpackhi_ps(a, c);
        let bd_low = avx._mm256_unpacklo_ps(b, d);
        let bd_high = avx._mm256_unpackhi_ps(b, d);
        [
            avx._mm256_unpacklo_ps(ac_low, bd_low),
            avx._mm256_unpackhi_ps(ac_low, bd_low),
            avx._mm256_unpacklo_ps(ac_high, bd_high),
            avx._mm256_unpackhi_ps(ac_high, bd_high),
        ]
    }

    /// Four columns of four rows of 64-bit elements.
    #[inline(always)]
    fn doubles<'a, T: Pod>(simd: V3, row: impl Fn(usize) -> &'a [T; 4]) -> [__m256; 4] {
        let mut pairs = [[simd.avx._mm256_setzero_pd(); 2]; 2];
        for (pair, left) in pairs.iter_mut().zip([0_usize, 2]) {
            let even: __m256d = cast(halves(simd, &row(0)[left..], &row(2)[left..]));
            let odd: __m256d = cast(halves(simd, &row(1)[left..], &row(3)[left..]));
            *pair = [simd.avx._mm256_unpacklo_pd(even, odd), simd.avx._mm256_unpackhi_pd(even, odd)];
        }
        cast(pairs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip<T: Pod + From<u16> + PartialEq>(count: usize, width: usize) {
        let rows: Vec<T> = (0..(count * width) as u16).map(T::from).collect();
        let mut columns = vec![T::zeroed(); width * 32];
        let mut back = vec![T::zeroed(); rows.len()];
        to_columns(&rows, width, &mut columns, 32);
        assert!(
            (0..rows.len()).all(|at| columns[at % width * 32 + at / width] == rows[at]),
            "{count} x {width}"
        );
        to_rows(&columns, 32, &mut back, width);
        assert!(back == rows, "{count} x {width}");
    }

    #[test]
    fn matrices_of_every_size_are_transposed() {
        for (count, width) in (1..20).flat_map(|count| (1..20).map(move |width| (count, width))) {
            round_trip::<f32>(count, width);
            round_trip::<f64>(count, width);
        }
    }
}
