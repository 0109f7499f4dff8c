//! Encodes the protobuf reply to a write by hand, straight from its record. This is on the path of every
//! write, and the generated messages would take an allocation for each score and each text, and a pass for
//! the length of each level.

use embergrid_base::row::{RowRef, Scalar};
use embergrid_client::wire::{TAG, short_key, v1};
use embergrid_core::{
    partition::{MapView, Outcome},
    store::Record,
};
use prost::{Message, encoding::WireType};

use crate::encoding::rows::{stored, unscored};

/// The numbers of fields in `proto/`.
mod field {
    pub(super) const REPLY_WRITTEN: u8 = 3;
    pub(super) const WRITTEN_VERSION: u8 = 2;
    pub(super) const WRITTEN_SCORES: u8 = 4;
    pub(super) const WRITTEN_DECISIONS: u8 = 10;
    pub(super) const WRITTEN_CONTEXT_SCHEMA: u8 = 14;
    pub(super) const SCORE_BINDING: u8 = 1;
    pub(super) const SCORE_MODEL_VERSION: u8 = 2;
    pub(super) const SCORE_VALUES: u8 = 3;
    pub(super) const SCORE_SCHEMA: u8 = 4;
    pub(super) const VALUE_COLUMN: u8 = 1;
    pub(super) const VALUE_F32: u8 = 2;
    pub(super) const VALUE_F64: u8 = 3;
    pub(super) const VALUE_INT: u8 = 4;
    pub(super) const VALUE_BOOL: u8 = 5;
    pub(super) const VALUE_STR: u8 = 6;
    pub(super) const VALUE_VECTOR: u8 = 7;
    pub(super) const DECISION_COLUMN: u8 = 1;
    pub(super) const DECISION_VALUE: u8 = 2;
}

/// Builds one [`v1::Reply`] at a time.
#[derive(Debug, Default)]
pub(super) struct ReplyEncoder {
    out: Vec<u8>,
    /// Whether any reply has had a decision.
    pub(super) has_decisions: bool,
}

impl ReplyEncoder {
    /// Passes the encoded reply to `send`. `with_row` adds the row: the SDK knows it after a put, but not
    /// after an update.
    pub(super) fn written(
        &mut self,
        tag: u32,
        map: &MapView,
        outcome: &Outcome,
        with_row: bool,
        send: impl FnOnce(&[u8]),
    ) {
        /// An idle session does not keep the buffer of a long row.
        const MAX_KEPT_BYTES: usize = 4 << 10;

        self.number(TAG as u8, tag.into());
        self.nested(field::REPLY_WRITTEN, |this| {
            this.number(field::WRITTEN_VERSION, outcome.version.map_or(0, |version| version.0));
            if let (Some(record), Some(schema)) = (&outcome.record, map.map.schema())
                && let Ok(row) = RowRef::trusted(schema, record.value())
            {
                this.scores(map, record, row);
                this.decisions(map, row);
                if map.enricher.as_ref().is_some_and(|enricher| enricher.context.is_some()) {
                    this.number(field::WRITTEN_CONTEXT_SCHEMA, schema.id().0.into());
                }
            }
            this.rare_fields(map, outcome, with_row);
        });

        send(&self.out);
        self.out.clear();
        self.out.shrink_to(MAX_KEPT_BYTES);
    }

    /// Writes one message for each model that has scored the row. The record's lineage lists them, each by
    /// its binding, which ties the model to the map.
    fn scores(&mut self, map: &MapView, record: &Record, row: RowRef<'_>) {
        for from in record.lineage() {
            self.nested(field::WRITTEN_SCORES, |this| {
                this.number(field::SCORE_BINDING, from.binding.0.into());
                this.number(field::SCORE_MODEL_VERSION, from.model_version.into());
                if let Some(owner) = map.owner(from.binding) {
                    for column in owner.columns_under(from.binding) {
                        this.score_value(column, row.value(column));
                    }
                }
                this.number(field::SCORE_SCHEMA, row.schema().id().0.into());
            });
        }
    }

    #[inline]
    fn score_value(&mut self, column: usize, value: Scalar<'_>) {
        self.nested(field::SCORE_VALUES, |this| {
            this.number(field::VALUE_COLUMN, column as u64);
            match value {
                Scalar::F32(value) => {
                    this.fixed(field::VALUE_F32, WireType::ThirtyTwoBit, value.to_le_bytes())
                }
                Scalar::F64(value) => {
                    this.fixed(field::VALUE_F64, WireType::SixtyFourBit, value.to_le_bytes())
                }
                Scalar::I32(value) => this.number(field::VALUE_INT, i64::from(value).cast_unsigned()),
                Scalar::I64(value) => this.number(field::VALUE_INT, value.cast_unsigned()),
                Scalar::Bool(value) => this.number(field::VALUE_BOOL, value.into()),
                Scalar::Str(value) => this.bytes(field::VALUE_STR, value.as_bytes()),
                Scalar::Vector(value) => this.bytes(field::VALUE_VECTOR, value.as_le_bytes()),
                // No score column holds these.
                Scalar::Null | Scalar::Bytes(_) | Scalar::Timestamp(_) | Scalar::List(_) => {}
            }
        });
    }

    /// Writes the decisions, the outcomes that the map's rules have given the row.
    fn decisions(&mut self, map: &MapView, row: RowRef<'_>) {
        for decider in &map.deciders {
            for (column, text) in
                decider.columns().filter_map(|column| Some((column, row.variable_bytes(column)?)))
            {
                self.has_decisions = true;
                self.nested(field::WRITTEN_DECISIONS, |this| {
                    this.bytes(field::DECISION_COLUMN, row.schema().columns()[column].name.as_bytes());
                    this.bytes(field::DECISION_VALUE, text);
                });
            }
        }
    }

    /// The other fields of [`v1::Written`], through the generated message. Most replies have none of them.
    fn rare_fields(&mut self, map: &MapView, outcome: &Outcome, with_row: bool) {
        let Outcome {
            applied,
            version: _,
            ref old,
            ref record,
            too_late,
            overwrote,
            unordered,
            queued,
            ref uncounted,
            ref ignored,
            old_omitted,
            ref value,
        } = *outcome;

        let missed = map.missed_read(outcome);
        let record = record.as_ref();
        let has_flags = !applied || too_late || overwrote || unordered || old_omitted || missed;
        let has_values =
            with_row || old.is_some() || uncounted.is_some() || ignored.is_some() || value.is_some();
        if has_flags || has_values || record.is_some_and(|record| map.unscored(record).next().is_some()) {
            let rare = v1::Written {
                skipped: !applied,
                old: old.as_ref().map(|old| Box::new(stored(map, old))),
                row: match record {
                    Some(record) if with_row => Some(Box::new(stored(map, record))),
                    _ => None,
                },
                unscored: record.map(|record| unscored(map, record)).unwrap_or_default(),
                too_late,
                overwrote,
                unordered,
                queued,
                uncounted: outcome.uncounted().to_vec(),
                ignored: outcome.ignored().to_vec(),
                old_omitted,
                missed,
                value: value.as_deref().cloned().unwrap_or_default(),
                context_schema: 0,
                version: 0,
                scores: Vec::new(),
                decisions: Vec::new(),
            };
            rare.encode_raw(&mut self.out);
        }
    }

    /// Writes a varint field. The loop pushes the byte of the previous round, starting with the field's key.
    /// So the usual case, a number below 128, is a single write of two bytes.
    #[inline(always)]
    fn number(&mut self, field: u8, mut number: u64) {
        let mut byte = short_key(field, WireType::Varint);
        while number >= 0x80 {
            self.out.push(byte);
            byte = number as u8 | 0x80;
            number >>= 7;
        }
        self.out.extend_from_slice(&[byte, number as u8]);
    }

    #[inline(always)]
    fn fixed<const N: usize>(&mut self, field: u8, wire_type: WireType, bytes: [u8; N]) {
        self.out.push(short_key(field, wire_type));
        self.out.extend_from_slice(&bytes);
    }

    #[inline(always)]
    fn bytes(&mut self, field: u8, bytes: &[u8]) {
        self.nested(field, |this| this.out.extend_from_slice(bytes));
    }

    /// A length-delimited field. Its contents are moved if their length takes more than one byte.
    #[inline(always)]
    fn nested(&mut self, field: u8, contents: impl FnOnce(&mut Self)) {
        self.out.extend_from_slice(&[short_key(field, WireType::LengthDelimited), 0]);
        let start = self.out.len();
        contents(self);
        match self.out.len() - start {
            len @ ..0x80 => self.out[start - 1] = len as u8,
            len => self.widen_length(start, len),
        }
    }

    #[cold]
    fn widen_length(&mut self, start: usize, len: usize) {
        let mut length = Vec::new();
        prost::encoding::encode_varint(len as u64, &mut length);
        self.out.splice(start - 1..start, length);
    }
}

#[cfg(test)]
mod tests {
    use embergrid_base::row::VectorRef;
    use v1::score_value::Value;

    use super::*;

    #[test]
    fn scores_of_every_type_are_encoded_as_the_library_does() {
        let long = "x".repeat(20_000);
        for (scalar, value) in [
            (Scalar::Null, None),
            (Scalar::F32(0.0), Some(Value::F32(0.0))),
            (Scalar::F64(-0.25), Some(Value::F64(-0.25))),
            (Scalar::I32(-1), Some(Value::Int(-1))),
            (Scalar::I64(i64::MAX), Some(Value::Int(i64::MAX))),
            (Scalar::Bool(false), Some(Value::Bool(false))),
            (Scalar::Vector(VectorRef::from_le_bytes(&[7; 1536])), Some(Value::Vector(vec![7; 1536].into()))),
        ]
        .into_iter()
        .chain(
            [0, 127, 128, 20_000]
                .map(|len| (Scalar::Str(&long[..len]), Some(Value::Str(long[..len].into())))),
        ) {
            let mut encoder = ReplyEncoder::default();
            encoder.score_value(300, scalar);
            let expected =
                v1::Score { values: vec![v1::ScoreValue { column: 300, value }], ..v1::Score::default() };
            assert_eq!(encoder.out, expected.encode_to_vec(), "{scalar}");
        }
    }
}
