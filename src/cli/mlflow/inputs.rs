//! Assigns the columns of an MLflow signature (the input columns recorded at training) to the inputs of its
//! model. The result is the `inputs` of the manifest with which the model is deployed.

use embergrid_catalog::{InputFile, NullPolicy};
use embergrid_engine::{Contents, Missing, Port};
use embergrid_node::scoring::{check_order, declared_width, element_kind, find_feature};
use embergrid_types::{Error, Result};

const HINT: &str =
    "log the model with the signature of its training data, or give its file to `embergrid init`";

/// Describes the model's inputs. A sole input takes all columns in order; each of several takes the column of
/// its name. The result is empty if the signature has no columns.
pub(super) fn describe(model: &Contents, columns: &[String]) -> Result<Vec<InputFile>> {
    if columns.is_empty() {
        return Ok(Vec::new());
    }
    if check_order(columns, &model.summary.features).is_err() {
        return Err(Error::invalid("the signature and the model file have the features in different orders")
            .hint(HINT));
    }

    let describe = |(at, port): (usize, &Port)| {
        let named = || find_feature(&port.name, columns.iter().map(String::as_str));
        let features =
            if model.inputs.len() == 1 { columns } else { named().map_or(&[][..], |at| &columns[at..=at]) };
        input(port, features, model.summary.missing.get(at).copied().flatten())
    };
    model.inputs.iter().enumerate().map(describe).collect()
}

fn input(port: &Port, features: &[String], missing: Option<Missing>) -> Result<InputFile> {
    if let Some(width) = declared_width(port)?.filter(|width| *width != features.len()) {
        let name = &port.name;
        let given = features.len();
        return Err(Error::invalid(format!(
            "the input `{name}` takes {width} feature(s), but the signature has {given} for it"
        ))
        .hint(HINT));
    }

    Ok(InputFile {
        name: port.name.clone(),
        kind: element_kind(port)?,
        shape: Vec::new(),
        features: features.to_vec(),
        null: if missing == Some(Missing::Nan) { NullPolicy::Nan } else { NullPolicy::Reject },
        missing: if let Some(Missing::Text(text)) = missing { Some(text.to_owned()) } else { None },
    })
}
