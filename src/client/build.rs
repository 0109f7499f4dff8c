//! Compiles `proto/` with protox, in Rust: there is no protoc to install.
//!
//! In the repository `proto` is a symbolic link to the top level; `cargo package` copies the files behind it.

/// The messages of the Open Inference Protocol that its REST form has as JSON.
const SERIALIZED: [&str; 10] = [
    "ServerMetadataResponse",
    "ModelMetadataResponse",
    "ModelConfig",
    "ModelInput",
    "ModelOutput",
    "ModelStatisticsResponse",
    "ModelStatistics",
    "InferStatistics",
    "StatisticDuration",
    "RepositoryIndexResponse",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    const PROTOS: [&str; 4] = [
        "embergrid/v1/value.proto",
        "embergrid/v1/grid.proto",
        "embergrid/v1/admin.proto",
        "inference/inference.proto",
    ];

    println!("cargo::rerun-if-changed=proto");
    println!("cargo::rerun-if-changed=build.rs");

    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_imports(true).include_source_info(false).open_files(PROTOS)?;
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("embergrid.v1.bin"), compiler.encode_file_descriptor_set())?;

    let serialized = SERIALIZED.iter().fold(tonic_prost_build::configure(), |builder, message| {
        builder.type_attribute(
            format!(".inference.{message}"),
            "#[derive(serde::Serialize, schemars::JsonSchema)]",
        )
    });
    serialized
        .field_attribute("data_type", "#[serde(serialize_with = \"DataType::serialize_name\")]")
        .field_attribute("data_type", "#[schemars(with = \"String\")]")
        .build_server(false)
        .build_transport(false)
        .bytes(".")
        .boxed(".inference.ModelInferRequest.InferInputTensor.contents")
        // These fields are rare and large. Boxing them shrinks an answer to a third.
        .boxed(".embergrid.v1.Written.old")
        .boxed(".embergrid.v1.Written.row")
        // Written by hand: their operations and replies stay packed.
        .extern_path(".embergrid.v1.ClientFrame", "crate::wire::ClientFrame")
        .extern_path(".embergrid.v1.ServerFrame", "crate::wire::ServerFrame")
        .compile_fds(compiler.include_source_info(true).file_descriptor_set())?;
    Ok(())
}
