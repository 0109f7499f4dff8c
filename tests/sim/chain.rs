//! A map with three chained models: `risk` reads the amount, `embed` gives a vector of the risk, and `rank`
//! reads that vector.

use embergrid_api::resource::binding::BindingFile;
use embergrid_base::row::{Column, Kind, Schema, schema_file::MapFile};
use embergrid_catalog::{Command, ElementKind, InputSignature, ModelVersion, OutputRole, OutputSignature};
use embergrid_core::binding::ScoreValue;
use embergrid_types::{Digest, SchemaId};

use crate::grid;

pub(crate) const MAP: &str = "chained";

/// A write waits for the first two scores, and the third follows it.
pub(crate) fn birth() -> Vec<Command> {
    let columns = vec![
        Column::new("amount", Kind::I64),
        Column::score("risk", Kind::F32),
        Column::score("embedding", Kind::Vector(2)),
        Column::score("rank", Kind::F32),
    ];
    let schema = Some(Schema::new(SchemaId(0), columns).unwrap());
    vec![
        Command::apply_map(&MapFile { key_name: Some("id".into()), schema, ..MapFile::plain(MAP) }),
        deploy("embed", ("risk", 1), 2),
        deploy("rank", ("embedding", 2), 1),
        Command::apply_binding(&grid::binding(MAP, "store_unscored")),
        bind("embed", "embedding", "sync"),
        bind("rank", "rank", "async"),
    ]
}

fn deploy(name: &str, (feature, width): (&str, usize), elements: usize) -> Command {
    let first = grid::model(1);
    let features = vec![feature.into()];
    let input = InputSignature { kind: ElementKind::F32, width, features, ..first.inputs[0].clone() };
    let elements = (0..elements).map(|at| at.to_string()).collect();
    let output = OutputSignature::new("y", ElementKind::F32, OutputRole::Prediction, elements);
    let digest = Digest::of(name.as_bytes());
    let version =
        ModelVersion { name: name.into(), digest, inputs: vec![input], outputs: vec![output], ..first };
    Command::AddModel { version, alias: None, at: Default::default(), by: None, force: false }
}

fn bind(model: &str, column: &str, mode: &str) -> Command {
    let text = format!(
        "format = 1\nname = '{model}'\nmap = '{MAP}'\nmodel = '{model}@1'\nmode = '{mode}'\ndeadline_ms = 5\n\
         on_deadline = 'store_unscored'\noutputs = {{ {column} = 'y' }}"
    );
    Command::apply_binding(&BindingFile::parse("binding.toml", &text).unwrap())
}

/// The score of the later model that takes this many numbers.
pub(crate) fn predict(inputs: &[f32]) -> ScoreValue {
    match *inputs {
        [risk] => ScoreValue::vector([risk, -2.0 * risk]),
        [first, second] => ScoreValue::F32(first - second),
        _ => panic!("no model takes {inputs:?}"),
    }
}
