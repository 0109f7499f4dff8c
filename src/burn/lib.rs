//! Exports a [burn](https://burn.dev) module as a model that Embergrid serves.
//!
//! [`Export::record`] runs the module's forward function on burn's capture device, which records operations
//! instead of computing them, and lowers the recording to ONNX. It adds burn's own outputs for some sample
//! rows as *golden samples*, which every node must reproduce before the model serves.
//!
//! ```
//! use burn::{nn::LinearConfig, prelude::*, tensor::activation::sigmoid};
//! use embergrid_burn::Export;
//!
//! let device = Device::flex();
//! let module = LinearConfig::new(2, 1).init(&device);
//! let sample = Tensor::<2>::from_floats([[3.0, 6.0], [30.0, 1.0]], &device);
//!
//! let model = Export::new("churn")
//!     .input("customer", ["months", "calls"])
//!     .output("risk")
//!     .record(&module, sample, |module, customer| sigmoid(module.forward(customer)))?;
//!
//! # let directory = tempfile::tempdir()?;
//! model.save(&directory)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! With the feature `client`, a [`Model`] converts into the SDK's `Deployment`, so that
//! `client.deploy(model.into())` deploys it.

mod batch;
mod capture;
mod error;
mod export;
mod graph;
mod linear;
mod lower;
mod model;
mod onnx;
mod tensors;

pub use error::{Error, Result};
pub use export::{Backend, Export};
pub use model::Model;
pub use tensors::Tensors;
