//! Converts a simulated payment to a row of the demo's map, or to a line of CSV for loading and training.

use std::io::{self, Write};

use embergrid_base::row::{Builder, Scalar, Schema};
use embergrid_client::IntoKey;
use embergrid_types::{Key, Result, Timestamp};

use super::{Chargebacks, Payment, Simulator};

/// A column's name and value.
type Cell<'a> = (&'static str, Scalar<'a>);

impl Payment {
    /// The raw payment fields: the columns of `cluster/payments.schema.toml` except the label.
    pub(crate) fn columns(&self) -> [Cell<'_>; 15] {
        [
            ("card", Scalar::Str(&self.card)),
            ("issued", Scalar::Timestamp(Timestamp(self.issued))),
            ("home_country", Scalar::Str(self.home_country)),
            ("home_x", Scalar::I32(self.home[0])),
            ("home_y", Scalar::I32(self.home[1])),
            ("time", Scalar::Timestamp(Timestamp(self.time))),
            ("hour", Scalar::I32(self.hour)),
            ("amount", Scalar::F64(self.amount)),
            ("merchant", Scalar::I32(self.merchant)),
            ("merchant_category", Scalar::I32(self.merchant_category)),
            ("merchant_country", Scalar::Str(self.merchant_country)),
            ("device", self.device.map_or(Scalar::Null, Scalar::I64)),
            ("country", Scalar::Str(self.country)),
            ("x", Scalar::I32(self.place[0])),
            ("y", Scalar::I32(self.place[1])),
        ]
    }

    /// The id, with the card as its affinity.
    pub(crate) fn key(&self) -> Result<Key> {
        (&self.card, self.id).into_key()
    }

    /// The [columns](Self::columns) as a packed row; fails unless they fit the schema.
    pub(crate) fn pack(&self, schema: &Schema) -> Result<Vec<u8>> {
        let mut row = Builder::new(schema);
        for (name, value) in self.columns() {
            row.set_named(name, value)?;
        }
        row.finish()
    }
}

impl Simulator {
    /// Writes labelled payments as CSV for `cluster/payments.schema.toml`.
    pub(crate) fn write_csv(self, rows: usize, mut out: impl Write) -> io::Result<()> {
        for payment in self.take(rows) {
            write_line(&payment, payment.columns().into_iter(), &mut out)?;
        }
        out.flush()
    }

    /// Writes labelled payments as CSV for `cluster/payments-precomputed.schema.toml`.
    pub(crate) fn write_precomputed_csv(self, rows: usize, mut out: impl Write) -> io::Result<()> {
        for (payment, inputs) in self.precomputed().take(rows) {
            let kept =
                payment.columns().into_iter().filter(|(name, _)| ["card", "time", "country"].contains(name));
            write_line(&payment, kept.chain(inputs), &mut out)?;
        }
        out.flush()
    }
}

impl Chargebacks {
    /// Writes the columns of [`Simulator::write_csv`], and the time of each chargeback as `is_fraud_at`.
    pub(crate) fn write_csv(self, rows: usize, mut out: impl Write) -> io::Result<()> {
        for (payment, chargeback) in self.take(rows) {
            let known = chargeback.map_or(Scalar::Null, |time| Scalar::Timestamp(Timestamp(time)));
            write_line(&payment, payment.columns().into_iter().chain([("is_fraud_at", known)]), &mut out)?;
        }
        out.flush()
    }
}

/// Writes the key, the cells and the label, after a header if this is the first payment. No value needs
/// quoting. Floats use the shortest text that round-trips.
fn write_line<'a>(
    payment: &Payment,
    cells: impl Iterator<Item = Cell<'a>> + Clone,
    out: &mut impl Write,
) -> io::Result<()> {
    if payment.id == 1 {
        let names: Vec<&str> = cells.clone().map(|(name, _)| name).collect();
        writeln!(out, "id,{},is_fraud", names.join(","))?;
    }

    write!(out, "{}", payment.id)?;
    for (_, value) in cells {
        match value {
            Scalar::Null => write!(out, ","),
            Scalar::Str(text) => write!(out, ",{text}"),
            Scalar::Bool(flag) => write!(out, ",{flag}"),
            Scalar::I32(number) => write!(out, ",{number}"),
            Scalar::I64(number) | Scalar::Timestamp(Timestamp(number)) => write!(out, ",{number}"),
            Scalar::F32(number) => write!(out, ",{number}"),
            Scalar::F64(number) => write!(out, ",{number}"),
            Scalar::Bytes(_) | Scalar::Vector(_) | Scalar::List(_) => {
                unreachable!("no column of a payment is of this kind")
            }
        }?;
    }
    writeln!(out, ",{}", payment.is_fraud)
}
