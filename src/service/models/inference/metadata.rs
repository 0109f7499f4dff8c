//! The metadata calls of the Open Inference Protocol. They describe the server, and the tensors that a model
//! version takes and returns.

use embergrid_catalog::{Action, ElementKind, ModelVersion};
use embergrid_client::wire::inference::{
    DataType, ModelConfig, ModelInput, ModelMetadataResponse, ModelOutput, ServerMetadataResponse,
    model_metadata_response::TensorMetadata,
};
use embergrid_engine::{Dim, Port};
use embergrid_node::runtime::Grid;
use embergrid_types::{Result, unversioned};

use super::{select, tensor::datatype};
use crate::{access::Caller, service::Service};

const SERVER: &str = "embergrid";
const EXTENSIONS: [&str; 4] = ["binary_tensor_data", "model_configuration", "model_repository", "statistics"];
/// A dimension of any size.
const ANY: i64 = -1;

/// The name, version and protocol extensions of the server.
pub fn server_metadata() -> ServerMetadataResponse {
    ServerMetadataResponse {
        name: SERVER.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        extensions: EXTENSIONS.map(str::to_owned).into(),
    }
}

impl Service {
    /// The tensors that a version takes and returns. An empty `version` is the highest.
    pub fn model_metadata(
        &self,
        caller: &Caller,
        name: &str,
        version: &str,
    ) -> Result<ModelMetadataResponse> {
        caller.check("GRPCInferenceService/ModelMetadata", Action::DescribeModel(unversioned(name)))?;
        model(&self.grid, &*select(&self.grid, name, version)?)
    }

    /// The configuration of a version, in Triton's form. An empty `version` is the highest.
    pub fn model_config(&self, caller: &Caller, name: &str, version: &str) -> Result<ModelConfig> {
        caller.check("GRPCInferenceService/ModelConfig", Action::DescribeModel(unversioned(name)))?;
        config(&self.grid, &*select(&self.grid, name, version)?)
    }
}

fn model(grid: &Grid, model: &ModelVersion) -> Result<ModelMetadataResponse> {
    let tensor = |RowShape { name, kind, dims }| TensorMetadata {
        name,
        datatype: datatype(kind).to_owned(),
        shape: [&[ANY], &dims[..]].concat(),
    };
    let [inputs, outputs] = shapes(grid, model)?.map(|shapes| shapes.into_iter().map(tensor).collect());
    let versions = grid.catalog().model(&model.name)?.versions().keys().map(u32::to_string).collect();

    Ok(ModelMetadataResponse {
        name: model.name.clone(),
        versions,
        platform: model.kind.to_string(),
        inputs,
        outputs,
    })
}

fn config(grid: &Grid, model: &ModelVersion) -> Result<ModelConfig> {
    let [inputs, outputs] = shapes(grid, model)?.map(Vec::into_iter);
    let input = |RowShape { name, kind, dims }| ModelInput { name, data_type: data_type(kind).into(), dims };
    let output =
        |RowShape { name, kind, dims }| ModelOutput { name, data_type: data_type(kind).into(), dims };

    Ok(ModelConfig {
        name: model.name.clone(),
        platform: model.kind.to_string(),
        backend: SERVER.to_owned(),
        max_batch_size: grid.max_inference_rows(model)?.try_into().unwrap_or(i32::MAX),
        input: inputs.map(input).collect(),
        output: outputs.map(output).collect(),
    })
}

/// An input or output without the dimension of the batch.
struct RowShape {
    name: String,
    kind: ElementKind,
    dims: Vec<i64>,
}

impl RowShape {
    /// Exporters often omit shapes or declare them wrongly, so this prefers `width`, the number of elements
    /// per row, which was verified at deployment.
    fn new(port: &Port, kind: ElementKind, width: usize) -> Self {
        let size = |dim: &Dim| if let Dim::Fixed(size) = dim { *size as i64 } else { ANY };
        // The first dimension counts the rows. Only a row with several dimensions keeps the declared ones.
        let dims = match &port.shape[..] {
            [_] if width == 1 => Vec::new(),
            [] | [_] | [_, _] => vec![width as i64],
            [_, declared @ ..] => declared.iter().map(size).collect(),
        };
        RowShape { name: port.name.clone(), kind, dims }
    }
}

/// Returns the shapes of the inputs and of the outputs.
fn shapes(grid: &Grid, model: &ModelVersion) -> Result<[Vec<RowShape>; 2]> {
    let graph = &grid.loaded_model(model)?.model;
    let inputs = graph.inputs().iter().zip(&model.inputs);
    let outputs = graph.outputs().iter().zip(&model.outputs);
    Ok([
        inputs.map(|(port, input)| RowShape::new(port, input.kind, input.width)).collect(),
        outputs.map(|(port, output)| RowShape::new(port, output.kind, output.elements.len())).collect(),
    ])
}

fn data_type(kind: ElementKind) -> DataType {
    match kind {
        ElementKind::F32 => DataType::TypeFp32,
        ElementKind::F64 => DataType::TypeFp64,
        ElementKind::I32 => DataType::TypeInt32,
        ElementKind::I64 => DataType::TypeInt64,
        ElementKind::Bool => DataType::TypeBool,
        ElementKind::Str | ElementKind::Bytes => DataType::TypeString,
    }
}
