//! The trial run of `embergrid init`: scores the sample rows in this process with the generated files.
//!
//! The schema, the model's manifest (its inputs and outputs) and the binding (which ties the model to the
//! map) are parsed from their texts and applied to a private catalog, the metadata of a cluster, with the
//! code that a node uses. So the user learns of invalid definitions and rejected rows before anything is
//! deployed. With `--expect`, the scores are also compared with predictions in the file.

use std::{fs::File, sync::Arc};

use embergrid_api::resource::{binding::BindingFile, map::MapSpec};
use embergrid_base::{
    load::Fault,
    row::{Column, RowRef, Writer, enrichment::Section, scalar_to_json, schema_file::MapFile},
};
use embergrid_catalog::{Catalog, Command, Founding, Manifest, ModelVersion, Node, OutputSignature};
use embergrid_core::binding::{self, Compiled, OutputPlan, Scores};
use embergrid_engine::Model;
use embergrid_node::scoring::{Loaded, Models, Signature, kind_of, score_rows};
use embergrid_row_files::{Format, Line, Parsed, Shape, WORDS, unreadable};
use embergrid_types::{Error, KeyKind, NodeId, Result};

use super::{
    files::Sketch,
    output_dir::{ALIAS, OutputDir},
    table::Table,
};
use crate::{
    expect::{self, Comparison, Report},
    figures::count,
};

/// The number of rows per batch.
const BATCH_ROWS: usize = 1024;
/// The number of rows that a model of texts or images, which is slow, is tried on without `--expect`.
const SLOW_ROWS: usize = 32;
/// The maximum number of rejected rows to report.
const MAX_REPORTED: usize = 10;

/// A binding that was compiled from the files' texts. Its scores are all elements of all outputs.
pub(super) struct Trial {
    binding: Arc<Compiled>,
    outputs: Vec<OutputSignature>,
    shape: Shape,
}

/// The result of scoring the sample.
pub(super) struct Outcome {
    /// The rows that were tried.
    pub(super) rows: u64,
    pub(super) rejected: Rejected,
    /// The file's columns that the grid computes, unless `map load` skips them by itself.
    pub(super) computed: Vec<String>,
    /// Rows with a score that is NaN.
    pub(super) not_numbers: u64,
    /// None without `--expect`.
    pub(super) report: Option<Report>,
}

/// The rows that the map or the model cannot take.
#[derive(Default)]
pub(super) struct Rejected {
    pub(super) rows: u64,
    /// The errors of the first few, with line numbers.
    pub(super) reasons: Vec<Error>,
}

impl Rejected {
    fn add(&mut self, reason: Error) {
        self.rows += 1;
        if self.reasons.len() < MAX_REPORTED {
            self.reasons.push(reason);
        }
    }

    /// Fails if more than half of `rows` were rejected: the model does not fit the file.
    fn check(&self, rows: u64) -> Result<()> {
        match self.reasons.first() {
            Some(first) if self.rows * 2 > rows => Err(first.clone().within(format_args!(
                "{} of {} rows are rejected",
                count(self.rows),
                count(rows)
            ))),
            _ => Ok(()),
        }
    }
}

/// The version that a deploy of the generated files would add.
pub(super) fn model_version(sketch: &Sketch<'_>, model: &Model) -> Result<ModelVersion> {
    let manifest = Manifest::parse("the manifest", &sketch.manifest())?;
    let Signature { inputs, outputs } = Signature::of(model, Some(&manifest))?;
    Ok(ModelVersion {
        rewrite: manifest.rewrite(),
        name: manifest.name,
        version: sketch.version(),
        digest: sketch.digest,
        kind: kind_of(sketch.format),
        backend: manifest.backend,
        bytes: sketch.model_bytes.len() as u64,
        reference: None,
        has_tree_shap: model.has_tree_shap(),
        inputs,
        outputs,
        training: manifest.training,
    })
}

/// Turns each lookup of windows into that of a row, in a map of its own, because the `stand_ins` for other
/// maps have no windows. The trial reads nothing from them: it needs only the types of the copied columns.
fn replace_windows_lookups(catalog: &mut Catalog, map: &mut MapFile, stand_ins: &[MapFile]) -> Result<()> {
    for (index, section) in map.enrichment.sections.iter_mut().enumerate() {
        if let Section::Lookup(lookup) = section
            && lookup.entity.is_some()
            && let Some(other) = stand_ins.iter().find(|other| other.map == lookup.map)
        {
            let name = format!("windows-of-lookup-{index}");
            let key_name = other.key_name.clone().or(Some("key".to_owned()));
            let rows = MapFile { map: name.clone(), key_name, key_kind: Some(KeyKind::I64), ..other.clone() };
            catalog.apply(&Command::apply_map(&rows))?;

            lookup.map = name;
            lookup.entity = None;
            lookup.key = "0".to_owned();
        }
    }
    Ok(())
}

impl Trial {
    /// Creates the map, adds the model and applies the binding, as a cluster would.
    pub(super) fn new(dir: &OutputDir<'_>, model: &Model) -> Result<Self> {
        let sketch = &dir.sketch;
        let mut file = BindingFile::parse("the binding", &dir.binding.text)?;
        // Reasons (stored explanations) change no score, and may need reference rows, which only a deploy
        // has.
        file.spec.reasons = None;

        let version = model_version(sketch, model)?;

        // The private catalog describes a cluster of one node with one partition. Nothing connects to its
        // addresses.
        let node = Node {
            id: NodeId(1),
            name: "trial".into(),
            address: "a:1".into(),
            peer_address: "a:2".into(),
            ..Node::default()
        };
        let mut catalog = Catalog::default();
        catalog.apply(&Command::Found(Founding::alone(1, 1, node)))?;
        for map in &sketch.existing.looked_up {
            catalog.apply(&Command::apply_map(map))?;
        }
        let mut map = MapSpec::parse_file("the schema", &dir.schema.text)?;
        replace_windows_lookups(&mut catalog, &mut map, &sketch.existing.looked_up)?;
        for command in [
            Command::apply_map(&map),
            Command::AddModel {
                version: version.clone(),
                alias: Some(ALIAS.into()),
                at: Default::default(),
                by: None,
                force: false,
            },
            Command::apply_binding(&file),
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
            // An export has the rolling features that were served, and the scores to expect.
            writer: Writer::Grid,
            writable: Vec::new(),
            dialect: dir.rows().1,
        };
        Ok(Trial { binding: Arc::new(binding), outputs: version.outputs, shape })
    }

    /// Scores the rows, and compares with the columns `expect`. Fails if most rows are rejected.
    pub(super) fn run(&self, dir: &OutputDir<'_>, model: Loaded, expect: &[String]) -> Result<Outcome> {
        let schema = &self.shape.schema;
        let columns = expect.iter().map(|name| schema.require(name)).collect::<Result<Vec<_>>>()?;
        let mut comparison =
            (!expect.is_empty()).then(|| Comparison::new(expect, &self.outputs, expect::TOLERANCE));
        let models = Models::default();
        models.insert(self.binding.model.load_key, model);

        let (path, _) = dir.rows();
        let file = File::open(path).map_err(|error| unreadable(path, &error))?;
        let max_rows =
            if dir.sketch.pretrained.is_some() && expect.is_empty() { SLOW_ROWS } else { usize::MAX };
        let mut lines =
            embergrid_row_files::read(Box::new(file), Format::Csv, &self.shape)?.take(max_rows).peekable();

        let mut not_numbers = 0;
        let mut rejected = Rejected::default();
        while lines.peek().is_some() {
            for line in self.score(&models, lines.by_ref().take(BATCH_ROWS))? {
                let (line, scores) = match line {
                    Ok(scored) => scored,
                    Err(reason) => {
                        rejected.add(reason);
                        continue;
                    }
                };
                let scores = scores.iter().map(|score| score.value.scalar());
                if scores.clone().any(|score| score.as_f64().is_some_and(f64::is_nan)) {
                    not_numbers += 1;
                }

                let row = RowRef::trusted(schema, &line.row)?;
                // An export may have rows without a score, which leave nothing to compare with.
                let is_unscored = columns.iter().any(|at| schema.columns()[*at].is_score && row.is_null(*at));
                if is_unscored {
                    continue;
                }
                let Some(comparison) = &mut comparison else { continue };
                let expected: Vec<_> = columns.iter().map(|at| scalar_to_json(row.value(*at))).collect();
                let name = format!("line {} (key {})", line.number, line.key);
                comparison.add(&name, &scores.map(scalar_to_json).collect::<Vec<_>>(), &expected);
            }
        }

        let table = dir.sketch.table;
        let rows = table.rows.min(max_rows as u64);
        rejected.check(rows)?;
        let report = comparison.map(Comparison::finish).transpose()?;
        Ok(Outcome { rows, rejected, computed: self.computed(table), not_numbers, report })
    }

    /// The file's columns that the grid computes, which `map load` must be told to ignore. It skips those of
    /// an export by itself.
    fn computed(&self, table: &Table) -> Vec<String> {
        if table.is_export() {
            return Vec::new();
        }

        let is_generated = |name: &&String| self.shape.schema.named(name).is_some_and(Column::is_generated);
        let names = table.columns.iter().map(|column| &column.name).filter(is_generated).chain(&table.scores);
        names.cloned().collect()
    }

    /// Scores a batch of lines. Returns each with its scores or its error, in file order.
    fn score(
        &self,
        models: &Models,
        lines: impl Iterator<Item = Parsed>,
    ) -> Result<Vec<Result<(Line, Scores)>>> {
        let lines = lines.map(|line| match line {
            Ok(line) => Ok(Ok(line)),
            Err(Fault::Row(error)) => Ok(Err(error)),
            Err(Fault::Input(error)) => Err(error),
        });
        let lines: Vec<Result<Line>> = lines.collect::<Result<_>>()?;

        let rows = lines.iter().map(|line| {
            let line = line.as_ref().map_err(Error::clone)?;
            Ok((RowRef::trusted(&self.shape.schema, &line.row)?, line.key.payload()))
        });
        let results = score_rows(models, &self.binding, rows)?;
        let with_scores = |line: Line, scores| match scores {
            Ok(scores) => Ok((line, scores)),
            Err(error) => Err(self.rejected(&line, error)),
        };
        Ok(lines.into_iter().zip(results).map(|(line, scores)| with_scores(line?, scores)).collect())
    }

    /// Adds the line number to an error, and a hint if an input of the model is a null marker such as `NA`.
    fn rejected(&self, line: &Line, error: Error) -> Error {
        let error = error.within(format_args!("line {}", line.number));
        let Ok(row) = RowRef::trusted(&self.shape.schema, &line.row) else { return error };
        match self
            .binding
            .input_columns()
            .filter_map(|at| row.value(at).as_str())
            .find(|text| WORDS.contains(text))
        {
            Some(word) => error.hint(format!("if `{word}` stands for a missing value: `--null '{word}'`")),
            None => error,
        }
    }
}
