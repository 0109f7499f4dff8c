//! What is asked of each decoder, of any bytes: an answer, be it an error. Fuzzing and the replay of its
//! corpus ask the same.

#[cfg(feature = "kafka")]
pub mod avro;
pub mod documents;
pub mod expressions;
pub mod frames;
pub mod models;
pub mod parquet;
pub mod peers;
#[cfg(feature = "postgres")]
pub mod pgoutput;
pub mod records;
pub mod rows;
