//! Parses and validates the description of a burn module's layers.
//!
//! burn, a deep learning library, saves only the weights of a module. The training program therefore lists
//! the layers as TOML in the metadata of the safetensors file, and the engine builds its graph from that
//! list.

use std::collections::BTreeSet;

use embergrid_types::{nearest, read_toml};
use serde::Deserialize;

use super::{super::Error, DESCRIPTION, unreadable};

/// The only version of the description format so far.
const FORMAT: u32 = 1;

/// The layers that the weights belong to, as a sequential network.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Description {
    format: u32,
    pub(super) input: Input,
    pub(super) layers: Vec<Layer>,
    pub(super) output: Output,
    /// The `kind` of each layer, as written in the file.
    #[serde(skip)]
    pub(super) kinds: Vec<String>,
}

/// The input of the first layer: a `[rows, width]` matrix.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Input {
    pub(super) name: String,
    /// The number of features.
    pub(super) width: usize,
}

/// The output of the last layer.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Output {
    pub(super) name: String,
}

/// One layer. `name` is the name or path of the module's field: `hidden`, `blocks.0.norm`. Parameters have
/// the same names and defaults as in burn's configs.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
#[expect(clippy::enum_variant_names, reason = "`LayerNorm` is the standard name")]
pub(super) enum Layer {
    Linear {
        name: String,
        #[serde(default)]
        layout: Layout,
    },
    BatchNorm {
        name: String,
        #[serde(default = "epsilon")]
        epsilon: f64,
    },
    LayerNorm {
        name: String,
        #[serde(default = "epsilon")]
        epsilon: f64,
    },
    /// Does nothing outside of training.
    Dropout(NoParameters),
    /// Multiplies by a number.
    Scale {
        factor: f32,
    },
    Relu(NoParameters),
    LeakyRelu {
        #[serde(default = "negative_slope")]
        negative_slope: f32,
    },
    Elu {
        #[serde(default = "alpha")]
        alpha: f32,
    },
    Selu(NoParameters),
    Gelu {
        #[serde(default)]
        approximate: bool,
    },
    Silu(NoParameters),
    Mish(NoParameters),
    Sigmoid(NoParameters),
    HardSigmoid(NoParameters),
    HardSwish(NoParameters),
    Softplus(NoParameters),
    Softsign(NoParameters),
    Tanh(NoParameters),
    Softmax(NoParameters),
    LogSoftmax(NoParameters),
}

/// Rejects every key. The layers without parameters share its deserializer.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoParameters {}

/// The kinds of layers, by name.
const KINDS: [&str; 20] = [
    "linear",
    "batch_norm",
    "layer_norm",
    "dropout",
    "scale",
    "relu",
    "leaky_relu",
    "elu",
    "selu",
    "gelu",
    "silu",
    "mish",
    "sigmoid",
    "hard_sigmoid",
    "hard_swish",
    "softplus",
    "softsign",
    "tanh",
    "softmax",
    "log_softmax",
];

/// The layout of a linear layer's weights in the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Layout {
    /// `[inputs, outputs]`: burn's default.
    #[default]
    Row,
    /// `[outputs, inputs]`: burn's `LinearLayout::Col`, and PyTorch's.
    Col,
}

fn epsilon() -> f64 {
    1e-5
}

fn negative_slope() -> f32 {
    0.01
}

fn alpha() -> f32 {
    1.0
}

/// A partial description, parsed first in order to report unknown layer kinds.
#[derive(Deserialize)]
struct Outline {
    layers: Vec<Kind>,
}

#[derive(Deserialize)]
struct Kind {
    kind: String,
}

impl Description {
    /// Parses and validates a description. The error lists all unknown layer kinds.
    pub(super) fn parse(text: &str) -> Result<Description, Error> {
        let place = format!("metadata `{DESCRIPTION}`");
        let unreadable_at = |error: embergrid_types::Error| unreadable(error.to_string());
        let outline: Outline = read_toml(&place, text).map_err(unreadable_at)?;
        let kinds: Vec<String> = outline.layers.into_iter().map(|layer| layer.kind).collect();
        refuse_unknown(&kinds)?;

        let mut description: Description = read_toml(&place, text).map_err(unreadable_at)?;
        if description.format != FORMAT {
            let reason = format!("{place}: expected format = {FORMAT}, got {}", description.format);
            return Err(unreadable(reason));
        }

        description.kinds = kinds;
        description.check()?;
        Ok(description)
    }

    fn check(&self) -> Result<(), Error> {
        let refuse = |place: &str, reason: &str| Err(Error::invalid(place, reason));
        if self.input.name.is_empty() || self.output.name.is_empty() {
            return refuse("layer description", "`input.name` and `output.name` must not be empty");
        }
        if self.input.width == 0 {
            return refuse("layer description", "`input.width` must be at least 1");
        }
        if self.layers.is_empty() {
            return refuse("layer description", "`layers` is empty");
        }

        for (index, layer) in self.layers.iter().enumerate() {
            let wrong = match layer {
                Layer::BatchNorm { epsilon, .. } | Layer::LayerNorm { epsilon, .. }
                    if !(epsilon.is_finite() && *epsilon > 0.0) =>
                {
                    "`epsilon` must be finite and positive"
                }
                Layer::Scale { factor: number }
                | Layer::LeakyRelu { negative_slope: number }
                | Layer::Elu { alpha: number }
                    if !number.is_finite() =>
                {
                    "its parameter must be finite"
                }
                _ => continue,
            };
            return refuse(&self.place(index), wrong);
        }
        Ok(())
    }

    /// The layer's label in error messages.
    pub(super) fn place(&self, index: usize) -> String {
        let kind = self.kinds.get(index).map_or("", String::as_str);
        match &self.layers[index] {
            Layer::Linear { name, .. } | Layer::BatchNorm { name, .. } | Layer::LayerNorm { name, .. } => {
                format!("layer {index} ({kind} `{name}`)")
            }
            _ => format!("layer {index} ({kind})"),
        }
    }
}

fn refuse_unknown(kinds: &[String]) -> Result<(), Error> {
    let unknown: BTreeSet<&String> = kinds.iter().filter(|kind| !KINDS.contains(&kind.as_str())).collect();
    if unknown.is_empty() {
        return Ok(());
    }

    let reason = |kind: &&String| match nearest(kind, KINDS) {
        Some(near) => format!("burn:{kind}: unknown layer kind: did you mean `{near}`?"),
        None => format!("burn:{kind}: unknown layer kind"),
    };
    Err(Error::Unsupported {
        operators: unknown.iter().map(|kind| format!("burn:{kind}")).collect(),
        reasons: unknown.iter().map(reason).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(layers: &str) -> Result<Description, Error> {
        let ends = "format = 1\ninput = { name = \"x\", width = 4 }\noutput = { name = \"y\" }";
        Description::parse(&format!("{ends}\nlayers = [\n{layers}\n]"))
    }

    fn refusal(layers: &str) -> String {
        described(layers).expect_err("it is refused").to_string()
    }

    #[test]
    fn every_kind_is_read() {
        for kind in KINDS {
            let name = match kind {
                "linear" | "batch_norm" | "layer_norm" => ", name = \"a\"",
                "scale" => ", factor = 2",
                _ => "",
            };
            let description = described(&format!("{{ kind = \"{kind}\"{name} }}")).expect(kind);
            assert_eq!((description.layers.len(), description.kinds), (1, vec![kind.to_owned()]));
        }
    }

    #[test]
    fn parameters_default_to_those_of_burn() {
        let description = described(
            "{ kind = \"linear\", name = \"a\", layout = \"col\" }, { kind = \"layer_norm\", name = \"b\" },
             { kind = \"leaky_relu\" }, { kind = \"elu\" }, { kind = \"gelu\" }",
        )
        .expect("it is read");
        let expected = [
            Layer::Linear { name: "a".into(), layout: Layout::Col },
            Layer::LayerNorm { name: "b".into(), epsilon: 1e-5 },
            Layer::LeakyRelu { negative_slope: 0.01 },
            Layer::Elu { alpha: 1.0 },
            Layer::Gelu { approximate: false },
        ];
        assert_eq!(description.layers, expected);
    }

    #[test]
    fn every_unknown_layer_is_named_once() {
        let error = described(
            "{ kind = \"conv2d\" }, { kind = \"tanh\" }, { kind = \"relu_\" }, { kind = \"conv2d\" }",
        )
        .expect_err("it is refused");
        let Error::Unsupported { operators, reasons } = error else { panic!("it is unsupported") };
        assert_eq!(operators, ["burn:conv2d", "burn:relu_"]);
        assert_eq!(reasons[1], "burn:relu_: unknown layer kind: did you mean `relu`?");
    }

    #[test]
    fn what_a_layer_does_not_take_is_refused() {
        let text = refusal("{ kind = \"relu\", alpha = 1.0 }");
        assert!(text.contains("there is no key `alpha`"), "{text}");
        let text = refusal("{ kind = \"linear\", nam = \"a\" }");
        assert!(text.contains("there is no key `nam` (did you mean `name`?)"), "{text}");
        let text = refusal("{ kind = \"linear\" }");
        assert!(text.contains("the key `name` is missing"), "{text}");
        let text = refusal("{ kind = \"scale\", factor = nan }");
        assert_eq!(text, "invalid model: layer 0 (scale): its parameter must be finite");
        let text = refusal("{ kind = \"layer_norm\", name = \"b\", epsilon = 0.0 }");
        assert_eq!(text, "invalid model: layer 0 (layer_norm `b`): `epsilon` must be finite and positive");
        assert_eq!(refusal(""), "invalid model: layer description: `layers` is empty");
    }

    #[test]
    fn a_description_of_another_format_is_refused() {
        let text = "format = 2\ninput = { name = \"x\", width = 4 }\noutput = { name = \"y\" }\nlayers = []";
        let error = Description::parse(text).expect_err("it is refused").to_string();
        assert_eq!(error, "not a readable burn model: metadata `embergrid`: expected format = 1, got 2");
        let error = Description::parse("layers = 1").expect_err("it is refused").to_string();
        assert!(error.starts_with("not a readable burn model: metadata `embergrid`:1: "), "{error}");
    }
}
