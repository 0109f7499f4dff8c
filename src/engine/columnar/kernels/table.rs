//! Columnar instructions that read constant tables: by index, as for embeddings, and by key, as for category
//! encoders.
//!
//! The methods take [`Term`]s, the columns that hold the elements of a row, and return the columns of the
//! result. At run time a column has one value (a *lane*) for each row of a tile. Indices are stored as
//! floats, and strings as indices into the program's list of strings. A kernel that returns `None` *bails
//! out*: the interpreter runs the batch instead.

use std::sync::Arc;

use foldhash::HashMap;

use crate::{
    Data, Tensor, budget,
    columnar::{
        Binary, Builder, Precision, Term, builder::reserve, instruction::TextInput, repeat_each,
        symbol::each_precision,
    },
    dictionary::Dictionary,
    operators::{Packed, float_key},
    simd::vectorized,
    tensor::Element,
    transpose::transpose,
};

/// Tables of at most this many entries are searched by comparing each entry with all lanes.
const SMALL: usize = 8;
/// The exclusive upper bound of indices. Adding it to an index, as an `f32`, leaves that index in the low
/// bits of the mantissa; see [`position`].
const MAX_ENTRIES: usize = 1 << 23;

impl Builder {
    /// Gathers one table row of `width` elements per index. Bails out if an index is out of range.
    pub(crate) fn take_rows(
        &mut self,
        table: &Arc<Tensor>,
        width: usize,
        indices: &[Term],
    ) -> Option<Vec<Term>> {
        match &table.data {
            Data::F32(_) => self.emit_take::<f32>(Arc::clone(table), width, indices),
            Data::F64(_) => self.emit_take::<f64>(Arc::clone(table), width, indices),
            other => self.literals(other).and_then(|table| self.take(&table, width, indices)),
        }
    }

    /// Like [`Builder::take_rows`], for a table of constant terms.
    pub(crate) fn take(&mut self, table: &[Term], width: usize, indices: &[Term]) -> Option<Vec<Term>> {
        // The table `[0, 1, 2, ..]` maps each index to itself, so only the range check remains.
        if width == 1 && table.iter().enumerate().all(|(index, term)| *term == Term::Constant(index as f64)) {
            return self.truncate(indices, 0..table.len() as i64);
        }

        each_precision!(Precision::holding(table), T => {
            let values = table.iter().map(|term| Some(term.constant()? as T)).collect::<Option<_>>()?;
            self.emit_take::<T>(Arc::new(Tensor::new([table.len()], T::data(values))), width, indices)
        })
    }

    fn emit_take<T: Packed>(
        &mut self,
        table: Arc<Tensor>,
        width: usize,
        indices: &[Term],
    ) -> Option<Vec<Term>> {
        let entries = table.data.len().checked_div(width).filter(|entries| *entries < MAX_ENTRIES)?;
        let indices = self.truncate(indices, 0..entries as i64)?;

        self.emit::<f32, T, 1>([&indices], indices.len() * width, move |tile, [indices], out| {
            let table = T::of(table.view())?;
            let lanes = tile.lanes;
            let row = move |index: f32| &table[position(index) * width..][..width];
            match (width, lanes) {
                (1, _) => out.iter_mut().zip(indices).for_each(|(out, index)| *out = table[position(*index)]),
                (_, 1) => out
                    .chunks_exact_mut(width)
                    .zip(indices)
                    .for_each(|(out, index)| out.copy_from_slice(row(*index))),
                _ => {
                    for (indices, out) in indices.chunks_exact(lanes).zip(out.chunks_exact_mut(width * lanes))
                    {
                        transpose(move |lane| row(indices[lane]), [lanes, width], out, lanes);
                    }
                }
            }
            Some(())
        })
    }

    /// The index of each term in `keys`, or the number of keys if it is not found. Among duplicate keys the
    /// last wins.
    pub(crate) fn find(&mut self, keys: &Data, terms: &[Term]) -> Option<Vec<Term>> {
        if let Data::Str(keys) = keys {
            return self.find_texts(keys, terms);
        }

        let keys = self.literals(keys)?;
        let precision = Precision::holding(keys.iter().chain(terms));
        let keys = keys.iter().map(Term::constant).collect::<Option<_>>()?;
        each_precision!(precision, T => self.find_numbers::<T>(keys, terms))
    }

    fn find_numbers<T: Packed>(&mut self, keys: Vec<f64>, terms: &[Term]) -> Option<Vec<Term>> {
        let missing = keys.len() as f32;
        if keys.len() <= SMALL && !keys.iter().any(|key| key.is_nan()) {
            return self.emit::<T, f32, 1>([terms], terms.len(), move |_, [values], out| {
                vectorized!(scan(&keys, values, out));
                Some(())
            });
        }

        let indices: HashMap<u64, f32> =
            keys.into_iter().enumerate().map(|(index, key)| (float_key(key), index as f32)).collect();
        self.emit::<T, f32, 1>([terms], terms.len(), move |_, [values], out| {
            for (out, value) in out.iter_mut().zip(values) {
                *out = indices.get(&float_key((*value).into())).copied().unwrap_or(missing);
            }
            Some(())
        })
    }

    fn find_texts(&mut self, keys: &[String], terms: &[Term]) -> Option<Vec<Term>> {
        reserve(keys.len())?;
        budget::hold(keys.iter().map(|key| size_of::<String>() + key.len()).sum()).ok()?;
        self.cost.texts += terms.len();
        let dictionary = Dictionary::new(keys);
        let missing = keys.len() as u32;

        // The usual case: the strings come straight from the inputs.
        if let Some(sources) = terms.iter().map(|term| self.text_input(*term)).collect::<Option<Vec<_>>>() {
            return self.emit::<f32, f32, 0>([], terms.len(), move |tile, [], out| {
                for (&TextInput { input, index, width }, out) in
                    sources.iter().zip(out.chunks_mut(tile.lanes))
                {
                    let texts = tile.input::<String>(input, width)?;
                    for (lane, out) in out[..tile.rows].iter_mut().enumerate() {
                        *out = dictionary.get(&texts[lane * width + index]).unwrap_or(missing) as f32;
                    }
                }
                tile.pad(out);
                Some(())
            });
        }

        self.emit([terms], terms.len(), move |tile, [texts], out| {
            for (at, lane) in (0..out.len()).zip((0..tile.lanes).cycle()) {
                out[at] = dictionary.get(tile.text(texts[at], lane)?).unwrap_or(missing) as f32;
            }
            Some(())
        })
    }

    /// 1 where two strings are equal, else 0.
    pub(crate) fn equal_texts(&mut self, left: &[Term], right: &[Term]) -> Option<Vec<Term>> {
        self.cost.texts += left.len();
        self.emit([left, right], left.len(), |tile, [left, right], out| {
            for (at, lane) in (0..out.len()).zip((0..tile.lanes).cycle()) {
                out[at] = f32::from(tile.text(left[at], lane)? == tile.text(right[at], lane)?);
            }
            Some(())
        })
    }

    /// One-hot encodes each index into `count` columns.
    pub(crate) fn one_hot(&mut self, indices: &[Term], count: usize) -> Option<Vec<Term>> {
        reserve(indices.len().checked_mul(count)?)?;
        let numbers: Vec<Term> = (0..count).map(|index| Term::Constant(index as f64)).collect();
        self.math(Precision::Single).binary(Binary::Equal, &repeat_each(indices, count), &numbers)
    }
}

/// A valid index as an integer, without the checks of a saturating cast.
#[inline(always)]
fn position(index: f32) -> usize {
    (index + MAX_ENTRIES as f32).to_bits() as usize % MAX_ENTRIES
}

/// Writes the index of the last key that equals each value, or `keys.len()` if there is none.
#[inline(always)]
fn scan<T: Packed>(keys: &[f64], values: &[T], out: &mut [f32]) {
    out.fill(-1.0);
    for (index, key) in keys.iter().enumerate() {
        let key = T::nearest(*key);
        let index = index as f32;
        for (out, value) in out.iter_mut().zip(values) {
            *out = out.max(if *value == key { index } else { -1.0 });
        }
    }

    // Turn the -1 of a value that matched no key into `keys.len()`.
    let wrap = keys.len() as f32 + 1.0;
    out.iter_mut().for_each(|out| *out += if *out < 0.0 { wrap } else { 0.0 });
}
