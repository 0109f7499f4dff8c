//! The configuration of a model of texts: that of transformers, and of sentence-transformers where it has one.

use std::path::Path;

use serde_json::Value;

use super::{Overrides, TOKENIZER, classifier, json, number, unsupported};
use embergrid_base::types::{Error, Result};
use embergrid_core::catalog::{OutputFile, Pooling, TextFile};
use embergrid_engine::processing::MAX_TOKENS;

/// These architectures number their positions from 2.
const OFFSET_POSITIONS: [&str; 4] = ["camembert", "mpnet", "roberta", "xlm-roberta"];

/// `config` is the directory's `config.json`, and `outputs` are those of the graph.
pub(super) fn describe(
    dir: &Path,
    config: &Value,
    outputs: &[String],
    overrides: Overrides,
) -> Result<(TextFile, OutputFile)> {
    let (encoder, library) =
        (json(dir, "sentence_bert_config.json")?, json(dir, "config_sentence_transformers.json")?);
    if encoder["do_lower_case"] == true {
        return Err(unsupported("`do_lower_case` of sentence_bert_config.json"));
    }
    // Each release of sentence-transformers has stored a cross-encoder's activation elsewhere.
    let activations = [
        &library["activation_fn"],
        &config["sentence_transformers"]["activation_fn"],
        &config["sbert_ce_default_activation_function"],
    ];
    let cross_activation = activations.into_iter().find_map(Value::as_str);
    let texts = match overrides.features {
        0 => 1 + usize::from(cross_activation.is_some()),
        named @ (1 | 2) => named,
        _ => return Err(Error::invalid("a model of texts reads one feature, or two for pairs")),
    };
    let output = match outputs.iter().find(|name| *name == "logits") {
        Some(name) if cross_activation.is_some_and(|name| name.ends_with("Identity")) => {
            OutputFile { name: name.clone(), ..OutputFile::default() }
        }
        Some(name) => classifier(name, config),
        None => embedding(dir, outputs)?,
    };
    let max_tokens = match overrides.max_tokens.or(number(&encoder["max_seq_length"])) {
        Some(max_tokens) => max_tokens,
        None => longest_input(config, &json(dir, "tokenizer_config.json")?)?,
    };
    let prompt = library["default_prompt_name"].as_str().and_then(|name| library["prompts"][name].as_str());
    let text = TextFile {
        tokenizer: TOKENIZER.to_owned(),
        features: vec![String::new(); texts],
        max_tokens,
        prefix: prompt.unwrap_or_default().to_owned(),
    };
    Ok((text, output))
}

/// The smaller of the tokenizer's limit and the model's positions. A tokenizer without a limit states a huge one.
fn longest_input(config: &Value, tokenizer: &Value) -> Result<usize> {
    let is_offset = OFFSET_POSITIONS.iter().any(|kind| config["model_type"] == *kind);
    let positions =
        number(&config["max_position_embeddings"]).map(|all| all.saturating_sub(2 * usize::from(is_offset)));
    let limits = [number(&tokenizer["model_max_length"]), positions];
    limits.into_iter().flatten().filter(|limit| *limit <= MAX_TOKENS).min().ok_or_else(|| {
        Error::invalid("its configuration does not state the length of a text").hint("give `--max-tokens`")
    })
}

/// The steps of `modules.json`. Without that file, sentence-transformers takes the mean.
fn embedding(dir: &Path, outputs: &[String]) -> Result<OutputFile> {
    let is_tokens = |name: &&String| ["last_hidden_state", "token_embeddings"].contains(&name.as_str());
    let name = outputs.iter().find(is_tokens).or(outputs.first()).cloned().unwrap_or_default();
    let mut output = OutputFile { name, pooling: Some(Pooling::Mean), ..OutputFile::default() };
    let modules = json(dir, "modules.json")?;
    for module in modules.as_array().into_iter().flatten() {
        let [kind, path] = ["type", "path"].map(|key| module[key].as_str().unwrap_or_default());
        match kind.rsplit('.').next() {
            Some("Transformer") => {}
            Some("Pooling") => {
                output.pooling = Some(pooling(&json(dir, &format!("{path}/config.json"))?, path)?)
            }
            Some("Normalize") => output.normalize = true,
            _ => return Err(unsupported(format_args!("the module `{kind}` of modules.json"))),
        }
    }
    Ok(output)
}

/// Older releases have a flag for each mode, newer ones its name.
fn pooling(config: &Value, path: &str) -> Result<Pooling> {
    let Some(keys) = config.as_object() else {
        return Err(Error::not_found(format!("it has no {path}/config.json")).hint("download it too"));
    };
    let flags = keys.iter().filter(|(_, is_set)| **is_set == true);
    let flags = flags.filter_map(|(key, _)| key.strip_prefix("pooling_mode_"));
    match Vec::from_iter(flags.chain(config["pooling_mode"].as_str()))[..] {
        ["mean" | "mean_tokens"] if config["include_prompt"] != false => Ok(Pooling::Mean),
        ["cls" | "cls_token"] => Ok(Pooling::First),
        _ => Err(unsupported(format_args!("the pooling of {path}/config.json"))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_length_fits_both_the_tokenizer_and_the_positions() {
        let roberta = json!({"model_type": "roberta", "max_position_embeddings": 514});
        assert_eq!(longest_input(&roberta, &json!({"model_max_length": 1e30})), Ok(512));
        assert_eq!(longest_input(&roberta, &json!({"model_max_length": 128})), Ok(128));
        assert!(longest_input(&json!({}), &Value::Null).is_err());
    }

    #[test]
    fn only_one_known_pooling_is_taken() {
        let first = json!({"pooling_mode_cls_token": true, "pooling_mode_mean_tokens": false});
        assert_eq!(pooling(&first, ""), Ok(Pooling::First));
        assert_eq!(pooling(&json!({"pooling_mode": "mean"}), ""), Ok(Pooling::Mean));
        assert!(
            pooling(&json!({"pooling_mode_cls_token": true, "pooling_mode_max_tokens": true}), "").is_err()
        );
    }
}
