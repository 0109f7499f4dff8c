//! The file's rows, scored in this process by what `init` writes, as a cluster would score them.

use std::{fs::File, sync::Arc};

use super::folder::{ALIAS, Folder};
use crate::cli::{
    expect::{self, Comparison, Report},
    rows::{self, Format, Line, Shape, WORDS, unreadable},
};
use embergrid_base::{
    row::{RowRef, Writer, scalar_to_json, schema_file},
    types::{Digest, Error, NodeId, Result},
};
use embergrid_core::{
    binding::{self, Compiled, OutputPlan, Scores},
    catalog::{BindingFile, Catalog, Command, Founding, Manifest, ModelVersion, Node, OutputSignature},
};
use embergrid_engine::Model;
use embergrid_node::scoring::{Batch, Batcher, Loaded, Models, Signature, kind_of};

/// Rows that run together.
const BATCH: usize = 1024;

/// A binding that was compiled from the files' texts. Its scores are all elements of all outputs.
pub(super) struct Trial {
    binding: Arc<Compiled>,
    outputs: Vec<OutputSignature>,
    shape: Shape,
}

/// What the scores of all rows were like.
pub(super) struct Outcome {
    /// Rows with a score that is NaN.
    pub(super) not_numbers: u64,
    /// None without `--expect`.
    pub(super) report: Option<Report>,
}

impl Trial {
    /// Creates the map, adds the model and applies the binding, as a cluster would.
    pub(super) fn new(folder: &Folder<'_>, model: &Model) -> Result<Self> {
        let sketch = &folder.sketch;
        let file = BindingFile::parse("the binding", &folder.binding.text)?;
        let manifest = Manifest::parse("the manifest", &sketch.manifest())?;
        let Signature { inputs, outputs } = Signature::of(model, Some(&manifest))?;
        let version = ModelVersion {
            name: manifest.name,
            version: manifest.version,
            digest: Digest::of(sketch.model_bytes),
            kind: kind_of(sketch.format),
            bytes: sketch.model_bytes.len() as u64,
            inputs,
            outputs,
        };
        let node = Node {
            id: NodeId(1),
            name: "trial".into(),
            address: "a:1".into(),
            peer_address: "a:2".into(),
            ..Node::default()
        };
        let mut catalog = Catalog::default();
        for command in [
            Command::Found(Founding::alone(1, 1, node)),
            Command::CreateMap(schema_file::parse("the schema", &folder.schema.text)?),
            Command::AddModel { version: version.clone(), alias: Some(ALIAS.into()) },
            Command::ApplyBinding(file.clone()),
        ] {
            catalog.apply(&command)?;
        }
        let map = catalog.map(sketch.map)?;
        let schema = map.schema().ok_or_else(|| Error::internal("the map has no schema"))?.clone();
        let mut binding = binding::compile(catalog.binding(&file.name)?, map, &version)?;
        binding.outputs = OutputPlan::all(&version);
        let shape = Shape {
            schema,
            key: sketch.table.key.name().to_owned(),
            key_kind: map.key_kind,
            ignored: sketch.table.ignored.clone(),
            model_inputs: Vec::new(),
            writer: Writer::Client,
            dialect: folder.rows().1,
        };
        Ok(Trial { binding: Arc::new(binding), outputs: version.outputs, shape })
    }

    /// Scores every row, and compares with the columns `expect`. Fails at a row that `map load` would stop at.
    pub(super) fn run(&self, folder: &Folder<'_>, model: Model, expect: &[String]) -> Result<Outcome> {
        let schema = &self.shape.schema;
        let columns = expect.iter().map(|name| schema.require(name)).collect::<Result<Vec<_>>>()?;
        let mut comparison =
            (!expect.is_empty()).then(|| Comparison::new(expect, &self.outputs, expect::TOLERANCE));
        let models = Models::default();
        models.insert(self.binding.model.digest, Loaded::new(model, 0));
        let (path, _) = folder.rows();
        let file = File::open(path).map_err(|error| unreadable(path, &error))?;
        let mut lines = rows::read(file, Format::Csv, &self.shape)?.peekable();
        let mut not_numbers = 0;
        while lines.peek().is_some() {
            let batch = lines.by_ref().take(BATCH).collect::<std::result::Result<Vec<_>, _>>()?;
            for (line, scores) in batch.iter().zip(self.score(&models, &batch)?) {
                let scores = scores.iter().map(|score| score.value.scalar());
                not_numbers += u64::from(scores.clone().any(|score| score.as_f64().is_some_and(f64::is_nan)));
                let Some(comparison) = &mut comparison else { continue };
                let row = RowRef::trusted(schema, &line.row)?;
                let expected: Vec<_> = columns.iter().map(|at| scalar_to_json(row.value(*at))).collect();
                let name = format!("line {} (key {})", line.number, line.key);
                comparison.add(&name, &scores.map(scalar_to_json).collect::<Vec<_>>(), &expected);
            }
        }
        Ok(Outcome { not_numbers, report: comparison.map(Comparison::finish).transpose()? })
    }

    fn score(&self, models: &Models, lines: &[Line]) -> Result<Vec<Scores>> {
        let mut batcher = Batcher::default();
        for Line { number, key, row } in lines {
            batcher
                .add(models, &self.binding, &self.shape.schema, key, row, *number)
                .map_err(|error| refused(*number, error))?;
        }
        batcher
            .take()
            .flat_map(Batch::run)
            .map(|(number, scores)| scores.map_err(|error| refused(number, error)))
            .collect()
    }
}

/// Names the line, and the option to give if the refusal quotes a word such as `NA`.
fn refused(line: u64, error: Error) -> Error {
    let error = error.within(format_args!("line {line}"));
    match WORDS.iter().find(|word| error.message.contains(&format!("{word:?}"))) {
        Some(word) => error.hint(format!("if `{word}` stands for a missing value: `--null '{word}'`")),
        None => error,
    }
}
