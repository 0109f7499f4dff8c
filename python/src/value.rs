//! Converts single values, keys and rows between Python and the SDK.
//!
//! Built-in scalars are read here. Any other object, such as a `datetime`, is first reduced to a simple form
//! by `normalize` in `embergrid/_values.py`. Some functions return nested results: the outer error is a
//! Python exception that ends the call, and the inner one rejects only this value, so that the other rows of
//! a batch can go on.

use embergrid_base::row::{ListBuf, ListKind, VectorRef};
use embergrid_client::{Error, IntoKey, Key, Kind, Result, Row, Scalar, TimeUnit, Timestamp};
use embergrid_types::KeyRef;
use pyo3::{
    IntoPyObjectExt,
    exceptions::{PyOverflowError, PyValueError},
    prelude::*,
    sync::PyOnceLock,
    types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PyString, PyType},
};

use crate::{exception, lineage::Provenance};

/// An owned [`Scalar`].
pub(crate) enum Value {
    Fixed(Scalar<'static>),
    Str(String),
    Bytes(Vec<u8>),
    Vector(Vec<u8>),
    List(ListBuf),
}

impl Value {
    /// Reads a Python object. The inner error rejects this value alone.
    pub(crate) fn read(object: &Bound<'_, PyAny>, timezone: &Bound<'_, PyAny>) -> PyResult<Result<Self>> {
        rejection(object.py(), Value::convert(object, timezone))
    }

    /// As [`read`](Self::read), for a column of lists of `kind`. Only the column tells a list from a vector:
    /// `[1, 2]` may be either.
    pub(crate) fn read_list(object: &Bound<'_, PyAny>, kind: ListKind) -> PyResult<Result<Self>> {
        // No list holds times. With a zone, a naive one is rejected for its type, and not for lacking a zone.
        let timezone = PyString::new(object.py(), "UTC").into_any();
        let elements = values(object.py())?.call_method1("elements", (object,))?;
        if elements.is_none() {
            return Value::read(object, &timezone);
        }

        let mut list = ListBuf::new(kind);
        for (number, element) in (1_usize..).zip(elements.try_iter()?) {
            let pushed = match Value::read(&element?, &timezone)? {
                Ok(element) => list.push(element.scalar()),
                Err(error) => Err(error.within(format_args!("element {number} of the list"))),
            };
            if let Err(error) = pushed {
                return Ok(Err(error));
            }
        }
        Ok(Ok(Value::List(list)))
    }

    fn convert(object: &Bound<'_, PyAny>, timezone: &Bound<'_, PyAny>) -> PyResult<Self> {
        if let Some(value) = Value::builtin(object)? {
            return Ok(value);
        }

        let normalized = values(object.py())?.call_method1("normalize", (object, timezone))?;
        let (form, plain): (String, Bound<'_, PyAny>) = normalized.extract()?;
        match form.as_str() {
            "timestamp" => Ok(Value::Fixed(Scalar::Timestamp(Timestamp(plain.extract()?)))),
            "vector" => plain.extract().map(Value::Vector),
            _ => Value::convert(&plain, timezone),
        }
    }

    /// Reads None, a bool, an int, a float, a str or bytes.
    #[inline]
    pub(crate) fn builtin(object: &Bound<'_, PyAny>) -> PyResult<Option<Self>> {
        Ok(Some(if let Ok(number) = object.cast::<PyFloat>() {
            Value::Fixed(float(number.value()))
        } else if object.is_none() {
            Value::Fixed(Scalar::Null)
        } else if let Ok(flag) = object.cast::<PyBool>() {
            Value::Fixed(Scalar::Bool(flag.is_true()))
        } else if object.is_instance_of::<PyInt>() {
            Value::Fixed(Scalar::I64(object.extract()?))
        } else if object.is_instance_of::<PyString>() {
            Value::Str(object.extract()?)
        } else if let Ok(bytes) = object.cast::<PyBytes>() {
            Value::Bytes(bytes.as_bytes().to_vec())
        } else {
            return Ok(None);
        }))
    }

    pub(crate) fn scalar(&self) -> Scalar<'_> {
        match self {
            Value::Fixed(scalar) => *scalar,
            Value::Str(text) => Scalar::Str(text),
            Value::Bytes(bytes) => Scalar::Bytes(bytes),
            Value::Vector(bytes) => Scalar::Vector(VectorRef::from_le_bytes(bytes)),
            Value::List(list) => list.scalar(),
        }
    }
}

/// Turns the exceptions by which a conversion rejects its value into the inner error.
pub(crate) fn rejection<T>(py: Python<'_>, converted: PyResult<T>) -> PyResult<Result<T>> {
    match converted {
        Err(error) if error.is_instance_of::<PyOverflowError>(py) => {
            Ok(Err(Error::invalid("the number does not fit a signed 64-bit integer")))
        }
        Err(error) if error.is_instance_of::<PyValueError>(py) => {
            Ok(Err(Error::invalid(error.value(py).to_string())))
        }
        other => other.map(Ok),
    }
}

fn values(py: Python<'_>) -> PyResult<Bound<'_, PyModule>> {
    py.import("embergrid._values")
}

/// Turns a string that is a time into a `datetime`, so that a time zone applies to it. Other objects stay.
pub(crate) fn parse_time<'py>(object: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    values(object.py())?.call_method1("parse_time", (object,))
}

/// The value to store in a column whose type `kind` returns. A frame has the values of a nullable `bool` as
/// the floats 0 and 1, so such a column takes them back.
#[inline]
pub(crate) fn for_column(value: Scalar<'_>, kind: impl Fn() -> Option<Kind>) -> Scalar<'_> {
    match value {
        Scalar::F64(number @ (0.0 | 1.0)) if kind() == Some(Kind::Bool) => Scalar::Bool(number == 1.0),
        _ => value,
    }
}

/// Converts a float. NaN becomes null, as it stands for a missing value in a data frame.
pub(crate) fn float(number: f64) -> Scalar<'static> {
    if number.is_nan() { Scalar::Null } else { Scalar::F64(number) }
}

pub(crate) fn to_python(py: Python<'_>, value: Scalar<'_>) -> PyResult<Py<PyAny>> {
    match value {
        Scalar::Null => Ok(py.None()),
        Scalar::Bool(flag) => flag.into_py_any(py),
        Scalar::I32(number) => number.into_py_any(py),
        Scalar::I64(number) => number.into_py_any(py),
        Scalar::F32(number) => number.into_py_any(py),
        Scalar::F64(number) => number.into_py_any(py),
        Scalar::Str(text) => text.into_py_any(py),
        Scalar::Bytes(bytes) => bytes.into_py_any(py),
        Scalar::Timestamp(at) => Ok(values(py)?.call_method1("from_epoch_ms", (at.0,))?.unbind()),
        Scalar::Vector(vector) => vector.iter().collect::<Vec<_>>().into_py_any(py),
        Scalar::List(list) => {
            list.iter().map(|element| to_python(py, element)).collect::<PyResult<Vec<_>>>()?.into_py_any(py)
        }
    }
}

pub(crate) fn to_dict<'py, 'a>(
    py: Python<'py>,
    values: impl Iterator<Item = (&'a str, Scalar<'a>)>,
) -> PyResult<Bound<'py, PyAny>> {
    let dict = PyDict::new(py);
    for (name, value) in values {
        dict.set_item(name, to_python(py, value)?)?;
    }
    Ok(dict.into_any())
}

/// Makes a key. `affinity` is null, or a value that places keys in the same partition.
pub(crate) fn key(payload: Scalar<'_>, affinity: Scalar<'_>) -> Result<Key> {
    // From 2^53 on several integers share one float.
    const EXACT: f64 = (1_u64 << 53) as f64;
    let reject = |what, value| {
        Error::invalid(format!("the {what} is {value}")).hint("give an integer, a string or bytes")
    };

    let payload = match payload {
        Scalar::I64(number) => KeyRef::I64(number),
        // In pandas, one missing value turns a column of integers into floats.
        Scalar::F64(number) if number.fract() == 0.0 && number.abs() < EXACT => KeyRef::I64(number as i64),
        Scalar::Str(text) => KeyRef::Str(text),
        Scalar::Bytes(bytes) => KeyRef::Bytes(bytes),
        other => return Err(reject("key", other)),
    };

    Ok(match affinity {
        Scalar::Null => Key::new(payload, None),
        Scalar::I64(number) => Key::new(payload, Some(number.to_string().as_bytes())),
        Scalar::Str(text) => Key::new(payload, Some(text.as_bytes())),
        Scalar::Bytes(bytes) => Key::new(payload, Some(bytes)),
        other => return Err(reject("affinity", other)),
    }?)
}

/// A key, which in Python is `(key, affinity)`.
pub(crate) struct PyKey(pub(crate) Key);

impl PyKey {
    /// The inner error rejects this key.
    pub(crate) fn read(pair: &Bound<'_, PyAny>) -> PyResult<Result<Key>> {
        let no_zone = pair.py().None().into_bound(pair.py());
        let part = |at| {
            let value = Value::read(&pair.get_item(at)?, &no_zone)?;
            PyResult::Ok(value.map_err(|error| error.within("the key")))
        };
        let payload = part(0)?;
        let affinity = part(1)?;
        Ok(payload.and_then(|payload| key(payload.scalar(), affinity?.scalar())))
    }
}

impl<'py> FromPyObject<'_, 'py> for PyKey {
    type Error = PyErr;

    fn extract(pair: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        PyKey::read(&pair)?.map(PyKey).map_err(exception)
    }
}

impl IntoKey for PyKey {
    fn into_key(self) -> Result<Key> {
        Ok(self.0)
    }
}

/// The argument `time_unit`: a text, or `None`.
pub(crate) struct PyTimeUnit(pub(crate) Option<TimeUnit>);

impl<'py> FromPyObject<'_, 'py> for PyTimeUnit {
    type Error = PyErr;

    fn extract(unit: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        let parse = |text: String| {
            text.parse::<TimeUnit>().map_err(|units| {
                exception(Error::invalid(format!("time_unit={text:?} is unknown")).hint(units))
            })
        };
        unit.extract::<Option<String>>()?.map(parse).transpose().map(PyTimeUnit)
    }
}

/// A row, which in Python is an `embergrid.StoredRow`, or the `StoredValue` of a plain map.
pub(crate) struct PyRow(pub(crate) Row);

impl<'py> IntoPyObject<'py> for PyRow {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        let stored = if self.0.is_plain() { self.value(py)? } else { self.columns(py)? };
        stored.setattr("version", self.0.version.0)?;
        Ok(stored)
    }
}

impl PyRow {
    fn value<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        static CLASS: PyOnceLock<Py<PyType>> = PyOnceLock::new();
        CLASS.import(py, "embergrid._results", "StoredValue")?.call1((&self.0.bytes()[..],))
    }

    fn columns<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        static CLASS: PyOnceLock<Py<PyType>> = PyOnceLock::new();
        warn(py, self.0.warnings())?;
        let row = self.0.columns().map_err(exception)?;
        let provenance = Provenance::of_row(&self.0);
        let values = to_dict(py, row.named_values())?;
        let stored = CLASS.import(py, "embergrid._results", "StoredRow")?.call1((values,))?;
        stored.setattr("model_versions", provenance.model_versions())?;
        stored.setattr("unscored", provenance.reasons())?;
        Ok(stored)
    }
}

/// Issues the warnings of a write.
pub(crate) fn warn(py: Python<'_>, warnings: impl Iterator<Item = String>) -> PyResult<()> {
    for warning in warnings {
        py.import("warnings")?.call_method1("warn", (warning,))?;
    }
    Ok(())
}
