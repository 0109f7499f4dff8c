//! Passes the columns of data frames between Python and Rust, without an object for each value.
//!
//! A column is a set of buffers in Arrow's layout, except that bools and null flags take a byte each instead
//! of a bit. An [`InputColumn`] comes from Python, and a [`Packer`] turns such columns into rows. An
//! [`OutputColumn`] goes to Python. `embergrid/_columns.py` is the other side.

use bytes::Bytes;
use embergrid_base::row::{Builder, ListKind};
use embergrid_client::{Error, Kind, Result, Scalar, Schema, TimeUnit, Timestamp};
use pyo3::{prelude::*, pybacked::PyBackedBytes};

use crate::{
    exception,
    value::{Value, float, for_column},
};

/// A column from Python. It can be read without the GIL.
pub(crate) enum InputColumn {
    /// From `(kind, nulls, data, offsets)`.
    Typed(Buffers),
    /// From `(objects, timezone, kind)`, where `kind` is the type of the column that they fill, or `None`.
    /// Each is accepted or rejected individually.
    Objects(Vec<Result<Value>>),
}

pub(crate) struct Buffers {
    kind: Kind,
    /// Empty if no value is null.
    nulls: PyBackedBytes,
    data: PyBackedBytes,
    /// For texts: the start of each value in `data`, and the end of the last, as `i64`.
    offsets: PyBackedBytes,
}

impl<'py> FromPyObject<'_, 'py> for InputColumn {
    type Error = PyErr;

    fn extract(column: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        if column.len()? == 3 {
            let objects = column.get_item(0)?;
            let timezone = column.get_item(1)?;
            let kind: Option<String> = column.get_item(2)?.extract()?;
            let kind = kind.map(|kind| kind.parse::<Kind>()).transpose().map_err(exception)?;

            let values = objects.try_iter()?.map(|object| match kind {
                Some(Kind::List(kind)) => Value::read_list(&object?, kind),
                _ => Value::read(&object?, &timezone),
            });
            return values.collect::<PyResult<_>>().map(InputColumn::Objects);
        }

        let (kind, nulls, data, offsets): (String, _, _, _) = column.extract()?;
        Ok(InputColumn::Typed(Buffers { kind: kind.parse().map_err(exception)?, nulls, data, offsets }))
    }
}

impl InputColumn {
    #[inline]
    pub(crate) fn get(&self, row: usize) -> Result<Scalar<'_>> {
        let value = match self {
            InputColumn::Typed(buffers) => buffers.get(row),
            InputColumn::Objects(values) => {
                values.get(row).map(Result::as_ref).transpose().map_err(Clone::clone)?.map(Value::scalar)
            }
        };
        value.ok_or_else(|| Error::invalid("the frame's data is malformed"))
    }
}

impl Buffers {
    /// The value in a row; `None` if the buffers are malformed.
    #[inline]
    fn get(&self, row: usize) -> Option<Scalar<'_>> {
        let word = |bytes: &[u8], at: usize| bytes.as_chunks::<8>().0.get(at).copied();
        let offset = |at| usize::try_from(i64::from_ne_bytes(word(&self.offsets, at)?)).ok();

        Some(match self.kind {
            _ if self.nulls.get(row) == Some(&1) => Scalar::Null,
            Kind::Bool => Scalar::Bool(*self.data.get(row)? != 0),
            Kind::I64 => Scalar::I64(i64::from_ne_bytes(word(&self.data, row)?)),
            Kind::F64 => float(f64::from_ne_bytes(word(&self.data, row)?)),
            Kind::Timestamp => Scalar::Timestamp(Timestamp(i64::from_ne_bytes(word(&self.data, row)?))),
            Kind::Str => Scalar::Str(str::from_utf8(self.data.get(offset(row)?..offset(row + 1)?)?).ok()?),
            Kind::I32 | Kind::F32 | Kind::Bytes | Kind::Vector(_) | Kind::List(_) => return None,
        })
    }
}

/// Packs the rows of a frame by a schema.
pub(crate) struct Packer<'s> {
    schema: &'s Schema,
    /// The columns of the frame, each with its index in the schema.
    columns: Vec<(usize, InputColumn)>,
    time_unit: Option<TimeUnit>,
    writable: &'s [usize],
}

impl<'s> Packer<'s> {
    pub(crate) fn new(schema: &'s Schema, columns: Vec<(String, InputColumn)>) -> Result<Self> {
        let columns = columns.into_iter().map(|(name, column)| Ok((schema.require(&name)?, column)));
        Ok(Packer { schema, columns: columns.collect::<Result<_>>()?, time_unit: None, writable: &[] })
    }

    /// Sets the unit of numbers in timestamp columns.
    pub(crate) fn with_time_unit(self, time_unit: Option<TimeUnit>) -> Self {
        Packer { time_unit, ..self }
    }

    /// Lets rows set these derived columns, as history may.
    pub(crate) fn with_writable(self, writable: &'s [usize]) -> Self {
        Packer { writable, ..self }
    }

    pub(crate) fn pack(&self, row: usize) -> Result<Bytes> {
        Ok(self.build(row, |_| true)?.finish()?.into())
    }

    /// Packs the columns of a row that are selected by their indices in the schema.
    pub(crate) fn pack_partial(&self, row: usize, is_wanted: impl Fn(usize) -> bool) -> Result<Vec<u8>> {
        self.build(row, is_wanted)?.finish_partial()
    }

    fn build(&self, row: usize, is_wanted: impl Fn(usize) -> bool) -> Result<Builder<'s>> {
        let mut builder =
            Builder::new(self.schema).with_time_unit(self.time_unit).with_writable(self.writable);
        for (at, column) in self.columns.iter().filter(|(at, _)| is_wanted(*at)) {
            let value =
                column.get(row).map_err(|error| in_column(error, &self.schema.columns()[*at].name))?;
            builder.set(*at, for_column(value, || Some(self.schema.columns()[*at].kind)))?;
        }
        Ok(builder)
    }
}

pub(crate) fn in_column(error: Error, name: &str) -> Error {
    error.within(format_args!("the column `{name}`"))
}

/// A column for Python, where it is a dict of these fields.
#[derive(IntoPyObject)]
pub(crate) struct OutputColumn {
    name: String,
    kind: String,
    nulls: Vec<u8>,
    data: Vec<u8>,
    /// For texts and bytes, the offsets into `data`. For lists, those into their child.
    offsets: Vec<u8>,
    /// For lists, one column with the elements of all rows.
    children: Vec<OutputColumn>,
}

impl OutputColumn {
    /// Collects values of `kind`. Numbers are cast to it: scores arrive in the width of the wire.
    pub(crate) fn new<'a>(name: &str, kind: Kind, values: impl Iterator<Item = Scalar<'a>>) -> Self {
        if let Kind::List(list) = kind {
            return OutputColumn::of_lists(name, list, values.collect());
        }

        let mut nulls = Vec::new();
        let mut data = Vec::new();
        let mut offsets = vec![0; 8];
        for value in values {
            nulls.push(u8::from(append(&mut data, kind, value).is_none()));
            match kind.fixed_bytes() {
                // A null still takes its width in the data, as zeros.
                Some(width) => data.resize(nulls.len() * width, 0),
                None => offsets.extend((data.len() as i64).to_ne_bytes()),
            }
        }
        OutputColumn {
            name: name.to_owned(),
            kind: kind.to_string(),
            nulls,
            data,
            offsets,
            children: Vec::new(),
        }
    }

    fn of_lists(name: &str, kind: ListKind, lists: Vec<Scalar<'_>>) -> Self {
        let mut nulls = Vec::new();
        let mut elements = Vec::new();
        let mut offsets = vec![0; 8];
        for value in lists {
            nulls.push(u8::from(value.is_null()));
            if let Scalar::List(list) = value {
                elements.extend(list.iter());
            }
            offsets.extend((elements.len() as i64).to_ne_bytes());
        }

        let children = vec![OutputColumn::new("element", kind.element(), elements.into_iter())];
        let kind = Kind::List(kind).to_string();
        OutputColumn { name: name.to_owned(), kind, nulls, data: Vec::new(), offsets, children }
    }
}

/// Appends the bytes of a value. Returns `None`, and appends nothing, for a null.
fn append(data: &mut Vec<u8>, kind: Kind, value: Scalar<'_>) -> Option<()> {
    match (kind, value) {
        (Kind::I32, _) => data.extend((value.as_i64()? as i32).to_ne_bytes()),
        (Kind::I64 | Kind::Timestamp, _) => data.extend(value.as_i64()?.to_ne_bytes()),
        (Kind::F32, _) => data.extend(value.as_f32()?.to_ne_bytes()),
        (Kind::F64, _) => data.extend(value.as_f64()?.to_ne_bytes()),
        (_, Scalar::Bool(flag)) => data.push(flag.into()),
        (_, Scalar::Str(text)) => data.extend(text.as_bytes()),
        (_, Scalar::Bytes(bytes)) => data.extend(bytes),
        (_, Scalar::Vector(vector)) => data.extend(vector.iter().flat_map(f32::to_ne_bytes)),
        _ => return None,
    }
    Some(())
}
