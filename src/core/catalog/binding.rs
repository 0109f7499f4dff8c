//! Binding files, and bindings as the cluster stores them.

use std::{collections::BTreeMap, fmt, ops::RangeInclusive, str::FromStr};

use serde::{Deserialize, Serialize};

use super::{ModelVersion, Quantity, check_name};
use embergrid_base::types::{BindingId, Error, MapId, Result, read_toml};

/// The present format of binding files.
const FORMAT: u32 = 1;
/// The most former definitions that a binding remembers.
const MAX_FORMER: usize = 8;

/// A binding as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// The id, which is never reused. A definition that changes the meaning of
    /// the scores gets a new one.
    pub id: BindingId,
    /// Its definition.
    pub file: BindingFile,
    /// The map it scores.
    pub map: MapId,
    /// The model version that the reference in the file resolves to now.
    pub model_version: u32,
    /// The quantity of each score column. It stays the same when the version changes.
    pub quantities: BTreeMap<String, Quantity>,
    /// For each feature, the lowest and the highest of its model's versions that have read it. Stored scores outlive the
    /// version that computed them, and depend on what that version has read.
    pub read_by: BTreeMap<String, RangeInclusive<u32>>,
    /// The definitions with other ids that it has replaced, newest first. Rows may still have their scores.
    pub former: Vec<FormerBinding>,
}

/// A definition of a binding that another has replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerBinding {
    /// The id in the lineage of its scores.
    pub id: BindingId,
    /// The name of its model; `NAME (removed)` once that is removed.
    pub model: String,
    /// Its score columns, without those that a binding of another name has taken since.
    pub columns: Vec<String>,
    /// The expression or the column of each feature, with the lowest and the highest version that has read it.
    pub sources: Vec<(String, RangeInclusive<u32>)>,
}

impl Binding {
    /// A binding that has used no other version.
    pub fn new(
        id: BindingId,
        file: BindingFile,
        map: MapId,
        quantities: BTreeMap<String, Quantity>,
        model: &ModelVersion,
    ) -> Self {
        let (read_by, former) = (BTreeMap::new(), Vec::new());
        Binding { id, file, map, model_version: model.version, quantities, read_by, former }
            .with_version(model)
    }

    /// The former definitions of the binding that replaces this one.
    pub(super) fn replaced(&self) -> Vec<FormerBinding> {
        let source = |feature: &String| self.file.features.get(feature).unwrap_or(feature).clone();
        let newest = FormerBinding {
            id: self.id,
            model: self.file.model.name.clone(),
            columns: self.file.outputs.keys().cloned().collect(),
            sources: self
                .read_by
                .iter()
                .map(|(feature, versions)| (source(feature), versions.clone()))
                .collect(),
        };
        [newest].into_iter().chain(self.former.iter().cloned()).take(MAX_FORMER).collect()
    }

    /// Whether another definition computes the same features for the same model, in whichever version, and stores the same
    /// quantities. It may add expressions for features that no version has read: no stored score depends on them.
    pub(super) fn has_meaning_of(&self, file: &BindingFile, quantities: &BTreeMap<String, Quantity>) -> bool {
        let is_unchanged = |name: &String| self.file.features.get(name) == file.features.get(name);
        self.file.model.name == file.model.name
            && self.file.features.keys().chain(self.read_by.keys()).all(is_unchanged)
            && self.quantities == *quantities
    }

    /// The binding with another version of its model.
    pub(super) fn with_version(mut self, model: &ModelVersion) -> Self {
        let version = model.version;
        for feature in model.inputs.iter().flat_map(|input| &input.features) {
            let versions = self.read_by.entry(feature.clone()).or_insert(version..=version);
            *versions = version.min(*versions.start())..=version.max(*versions.end());
        }
        Binding { model_version: version, ..self }
    }
}

/// The definition of a binding: when a row of the map is written, score it with the model and store the
/// scores in the row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingFile {
    /// Its name.
    pub name: String,
    /// The map it scores.
    pub map: String,
    /// The model.
    pub model: ModelReference,
    /// Whether a write waits for its score.
    pub mode: Mode,
    /// The scoring deadline: the longest time that a write waits, in milliseconds.
    pub deadline_ms: u64,
    /// The treatment of a write whose score is late.
    pub on_deadline: OnDeadline,
    /// The treatment of NaN in a feature.
    pub nan: Nan,
    /// The SQL expression of each feature. A feature that is not listed is read from the column of the same
    /// name.
    pub features: BTreeMap<String, String>,
    /// The output element for each score column, such as `probabilities.malignant` or `prediction`.
    pub outputs: BTreeMap<String, String>,
}

/// Whether a write waits for its score.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// The write waits, and row and score commit together.
    #[default]
    Sync,
    /// The write does not wait, and the score follows in an entry of its own.
    Async,
}

/// The treatment of a write whose score is late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnDeadline {
    /// The write is refused.
    #[default]
    Reject,
    /// The row is stored, marked as unscored, and scored later.
    StoreUnscored,
}

/// The treatment of NaN in a feature.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Nan {
    /// The write is refused.
    #[default]
    Reject,
    /// NaN is passed to the model.
    Pass,
}

/// A reference to a model version: `name@alias` or `name@1`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ModelReference {
    /// The model's name.
    pub name: String,
    /// The version, or an alias of it.
    pub target: Target,
}

/// The version in a model reference.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Target {
    /// An alias. A binding follows it when it is moved to another version.
    Alias(String),
    /// A fixed version.
    Version(u32),
}

/// The TOML document.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    format: u32,
    name: String,
    map: String,
    model: ModelReference,
    #[serde(default)]
    mode: Mode,
    #[serde(default = "default_deadline_ms")]
    deadline_ms: u64,
    #[serde(default)]
    on_deadline: OnDeadline,
    #[serde(default)]
    nan: Nan,
    #[serde(default)]
    features: BTreeMap<String, String>,
    outputs: BTreeMap<String, String>,
}

fn default_deadline_ms() -> u64 {
    50
}

impl BindingFile {
    /// The longest deadline, in milliseconds.
    pub const MAX_DEADLINE_MS: u64 = 60_000;

    /// Parses a binding file. `place` names it in errors.
    pub fn parse(place: &str, text: &str) -> Result<Self> {
        let document: Document = read_toml(place, text)?;
        let Document { format, name, map, model, mode, deadline_ms, on_deadline, nan, features, outputs } =
            document;
        super::manifest::check_format(format, FORMAT).map_err(|error| error.within(place))?;
        let file = BindingFile { name, map, model, mode, deadline_ms, on_deadline, nan, features, outputs };
        file.check().map_err(|error| error.within(place))?;
        Ok(file)
    }

    /// Resolves the outputs against a version of the model. A column keeps what it holds in the binding `before` unless the file names
    /// something else for it: the same position or output name may stand for another class by now.
    pub fn quantities(
        &self,
        model: &ModelVersion,
        before: Option<&Binding>,
    ) -> Result<BTreeMap<String, Quantity>> {
        let resolve = |(column, text): (&String, &String)| {
            let kept = before.and_then(|before| {
                let held = before.quantities.get(column)?;
                (before.file.outputs.get(column) == Some(text) || held.to_string() == *text)
                    .then(|| held.clone())
            });
            let quantity = kept.map_or_else(|| Quantity::select(text, model), Ok);
            Ok((column.clone(), quantity.map_err(|error| error.within(format_args!("[outputs] {column}")))?))
        };
        self.outputs.iter().map(resolve).collect()
    }

    /// Checks everything that does not depend on the catalog.
    pub(super) fn check(&self) -> Result<()> {
        check_name("binding", &self.name)?;
        check_name("map", &self.map)?;
        if !(1..=Self::MAX_DEADLINE_MS).contains(&self.deadline_ms) {
            return Err(Error::invalid(format!("deadline_ms = {} is out of range", self.deadline_ms))
                .hint(format!("it lies between 1 and {}", Self::MAX_DEADLINE_MS)));
        }
        if self.outputs.is_empty() {
            return Err(Error::invalid(format!("the binding `{}` stores no output", self.name)).hint(
                "under [outputs] say which score column takes which output: `risk = \"probabilities.fraud\"`",
            ));
        }
        let bytes: usize =
            self.features.iter().chain(&self.outputs).map(|(name, text)| name.len() + text.len()).sum();
        if bytes > embergrid_base::types::MAX_DOCUMENT_BYTES {
            return Err(Error::invalid(format!("the binding `{}` has {bytes} bytes of text", self.name))
                .hint(format!("the limit is {}", embergrid_base::types::MAX_DOCUMENT_BYTES)));
        }
        Ok(())
    }
}

impl FromStr for ModelReference {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let refuse = || {
            Error::invalid(format!("`{}` does not name a version of a model", text.escape_debug()))
                .hint("write `name@alias` or `name@1`")
        };
        let (name, target) = text.split_once('@').ok_or_else(refuse)?;
        check_name("model", name)?;
        let target = match target.parse::<u32>() {
            Ok(version) => Target::Version(version),
            Err(_) => {
                check_alias(target).map_err(|_| refuse())?;
                Target::Alias(target.to_owned())
            }
        };
        Ok(ModelReference { name: name.to_owned(), target })
    }
}

/// Checks an alias, which must not look like a version number.
pub(super) fn check_alias(alias: &str) -> Result<()> {
    check_name("alias", alias)?;
    if alias.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(
            Error::invalid(format!("`{alias}` cannot name an alias")).hint("a number names a version")
        );
    }
    Ok(())
}

impl fmt::Display for ModelReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target {
            Target::Alias(alias) => write!(f, "{}@{alias}", self.name),
            Target::Version(version) => write!(f, "{}@{version}", self.name),
        }
    }
}

impl TryFrom<String> for ModelReference {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<ModelReference> for String {
    fn from(reference: ModelReference) -> Self {
        reference.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
format = 1
name = "screening-malignant"
map = "screening"
model = "breast-cancer@champion"
mode = "sync"
deadline_ms = 50
on_deadline = "store_unscored"
nan = "pass"
[features]
mean_texture = "coalesce(mean_texture, 19.3)"
[outputs]
malignant = "probabilities.malignant"
"#;

    #[test]
    fn reads_a_file() {
        let file = BindingFile::parse("b.toml", FILE).unwrap();
        assert_eq!(
            file,
            BindingFile {
                name: "screening-malignant".into(),
                map: "screening".into(),
                model: ModelReference {
                    name: "breast-cancer".into(),
                    target: Target::Alias("champion".into()),
                },
                mode: Mode::Sync,
                deadline_ms: 50,
                on_deadline: OnDeadline::StoreUnscored,
                nan: Nan::Pass,
                features: [("mean_texture".to_owned(), "coalesce(mean_texture, 19.3)".to_owned())].into(),
                outputs: [("malignant".to_owned(), "probabilities.malignant".to_owned())].into(),
            }
        );
    }

    #[test]
    fn refuses_what_it_does_not_know() {
        let refusal = |from: &str, to: &str| {
            BindingFile::parse("b.toml", &FILE.replace(from, to)).unwrap_err().to_string()
        };
        assert_eq!(
            refusal("deadline_ms = 50", "deadline = 50"),
            "b.toml:7: there is no key `deadline` (did you mean `deadline_ms`?)"
        );
        assert_eq!(
            refusal("\"sync\"", "\"syn\""),
            "b.toml:6: there is no choice `syn` (did you mean `sync`?)"
        );
        assert_eq!(
            refusal("format = 1", "format = 2"),
            "b.toml: format = 2 is not known (this release reads format = 1)"
        );
        assert_eq!(
            refusal("deadline_ms = 50", "deadline_ms = 0"),
            "b.toml: deadline_ms = 0 is out of range (it lies between 1 and 60000)"
        );
        assert_eq!(
            refusal("breast-cancer@champion", "breast-cancer"),
            "b.toml:5: `breast-cancer` does not name a version of a model (write `name@alias` or `name@1`)"
        );
        assert!(refusal("malignant = \"probabilities.malignant\"", "").contains("stores no output"));
    }

    #[test]
    fn a_reference_is_an_alias_or_a_number() {
        for text in ["m@champion", "m@1", "m@v1"] {
            assert_eq!(text.parse::<ModelReference>().unwrap().to_string(), text);
        }
        assert_eq!("m@7".parse::<ModelReference>().unwrap().target, Target::Version(7));
        for text in ["m", "m@", "@1", "m@a b", "m@99999999999"] {
            assert!(text.parse::<ModelReference>().is_err(), "{text}");
        }
    }
}
