//! The entry that a processor runs on: its view of one row, from inside the WebAssembly sandbox.
//!
//! Values cross the boundary of the sandbox as MessagePack. A read takes two steps: an imported `get_*`
//! function prepares a result and returns its length, and [`imports::receive`] copies it into the entry's
//! buffer.

use std::ptr;

use rmp_serde::{Deserializer, Serializer};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    Result,
    fields::fields_of,
    imports::{self, send},
};

/// One key of a map, and its row if it has one. No other write changes the row during the call.
///
/// Methods return an error if a value does not fit its Rust type. If the grid rejects something, such as an
/// unknown column, a value out of range or a model that is not deployed, the call ends at once with that
/// error, and changes nothing.
#[derive(Debug)]
pub struct Entry {
    /// MessagePack on its way in or out.
    buffer: Vec<u8>,
    /// The fields of the struct that was last asked for, and their encoding.
    fields: (&'static [&'static str], Vec<u8>),
}

impl Entry {
    pub(crate) const fn new() -> Self {
        Entry { buffer: Vec::new(), fields: (&[], Vec::new()) }
    }

    /// The key, without its affinity (the part that selects the partition): an `i64`, a `String` or a
    /// `Vec<u8>`, as the map has it.
    pub fn key<K: DeserializeOwned>(&mut self) -> Result<K> {
        self.decode(imports::get_key(), "the key")
    }

    /// The row with the changes of this call; none if there is no row.
    ///
    /// Each field of a struct must be a column, and each alias too; other columns are left out. A nullable
    /// column is an `Option`, a timestamp an `i64` of milliseconds since the Unix epoch, a vector a
    /// `Vec<f32>`, and a list a `Vec<i64>` or a `Vec<String>`. Scores and features have their stored values.
    /// The value of a plain map is a `Vec<u8>` or a `String`.
    pub fn get<T: DeserializeOwned>(&mut self) -> Result<Option<T>> {
        let len = send(imports::get_row, self.names_of::<T>()?);
        self.decode(len, "the row")
    }

    /// Sets the columns that a struct or a map names, and leaves the others. It creates the row if there is
    /// none; the other columns are then null, but for the affinity. Only columns that clients write can be
    /// set.
    pub fn set<T: Serialize + ?Sized>(&mut self, columns: &T) -> Result<()> {
        self.encode(columns).map(|columns| send(imports::set_row, columns))
    }

    /// Removes the row, if there is one.
    #[inline]
    pub fn remove(&mut self) {
        imports::remove_row();
    }

    /// The cluster's time on the row's partition at the start of the call, in milliseconds since the Unix
    /// epoch.
    #[inline]
    pub fn now(&self) -> i64 {
        imports::get_time()
    }

    /// The rolling features of the key's entity, such as a card: aggregates over its committed events until
    /// [`now`](Self::now). Each field of a struct must be a feature.
    pub fn features<T: DeserializeOwned>(&mut self) -> Result<T> {
        let len = send(imports::get_features, self.names_of::<T>()?);
        self.decode(len, "the features")
    }

    /// Asks a deployed model for a score. The caller needs the grant `predict` on it.
    ///
    /// `model` is `name@alias`, `name@1`, or `name` for the highest version. `output` is named as in a
    /// binding, such as `probabilities.fraud`. `features` is a struct or a map that names every feature of
    /// the model.
    pub fn score<S: DeserializeOwned>(
        &mut self,
        model: &str,
        output: &str,
        features: &impl Serialize,
    ) -> Result<S> {
        let len = send(imports::get_score, self.encode(&(model, output, features))?);
        self.decode(len, "the score")
    }

    pub(crate) fn argument<A: DeserializeOwned>(&mut self) -> Result<A> {
        self.decode(imports::get_argument(), "the argument")
    }

    pub(crate) fn reply(&mut self, value: &impl Serialize) -> Result<()> {
        self.encode(value).map(|value| send(imports::set_reply, value))
    }

    /// The encoded names of the fields of `T`; empty, which asks for all columns, unless it is a struct.
    fn names_of<T: DeserializeOwned>(&mut self) -> Result<&[u8]> {
        let Some(fields) = fields_of::<T>() else { return Ok(&[]) };
        if self.fields.1.is_empty() || !ptr::eq(self.fields.0, fields) {
            self.fields = (fields, self.encode(fields)?.to_vec());
        }
        Ok(&self.fields.1)
    }

    fn encode<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<&[u8]> {
        self.buffer.clear();
        value.serialize(&mut Serializer::new(&mut self.buffer).with_struct_map().with_human_readable())?;
        Ok(&self.buffer)
    }

    /// Decodes the last result, of `len` bytes. Only a failure pays for finding the field at fault.
    fn decode<T: DeserializeOwned>(&mut self, len: usize, what: &str) -> Result<T> {
        self.buffer.resize(len, 0);
        imports::receive(&mut self.buffer);

        let reader = || Deserializer::from_read_ref(&self.buffer).with_human_readable();
        T::deserialize(&mut reader())
            .or_else(|_| serde_path_to_error::deserialize(&mut reader()))
            .map_err(|error| format!("{what}: {error}").into())
    }
}
