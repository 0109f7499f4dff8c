"""The encoders and cross-encoders of sentence-transformers.

All modules after the tokenizer are traced, so every kind of pooling, dense layers and normalisation are in the graph.
"""

from collections.abc import Callable
from typing import Any

import sentence_transformers
from sentence_transformers.base.modules import Transformer

from .._model import EMBEDDING
from ..errors import ExportError
from . import pytorch, texts
from .package import Output, Package
from .sample import Sample

LIBRARY = f"sentence-transformers=={sentence_transformers.__version__}"


def export_encoder(model: Any, sample: Sample) -> Package:
    """Gives what `encode` does."""

    def embedding(features: dict[str, Any]) -> Any:
        return features["sentence_embedding"][:, : model.truncate_dim]

    return _export(model, texts.rows(sample, [1]), model.encode, embedding, EMBEDDING)


def export_cross_encoder(model: Any, sample: Sample) -> Package:
    """Gives what `predict` does."""

    def prediction(features: dict[str, Any]) -> Any:
        return model.activation_fn(features["scores"]).reshape(-1, model.num_labels)

    return _export(model, texts.rows(sample, [2]), model.predict, prediction, "prediction")


def _export(
    model: Any, sample: Sample, predict: Callable[..., Any], select: Callable[[dict[str, Any]], Any], output: str
) -> Package:
    """`select` takes the output from the features that the last module returns."""
    _require_plain_texts(model[0])
    pytorch.require_singles(model)
    prompt = model.prompts.get(model.default_prompt_name) or ""
    if prompt and not all(getattr(module, "include_prompt", True) for module in model):
        raise ExportError("the model's pooling leaves out the tokens of its prompt", "PyTorch cannot export that")
    media = texts.media(model.tokenizer, sample, model.max_seq_length, prompt)
    # Besides tensors it has constants, such as the modality.
    encoded = dict(model.preprocess(texts.example(sample), prompt=prompt))
    example = texts.tensors(encoded)

    def forward(module: Any, *tensors: Any) -> Any:
        return select(module(encoded | dict(zip(example, tensors, strict=True))))

    def predictions(frame: Any) -> Any:
        return predict(texts.items(frame), batch_size=1, show_progress_bar=False)

    graph = pytorch.trace(pytorch.for_inference(model), forward, example, [output], texts.OPEN_DIMENSIONS)
    return Package.of_media(graph, media, Output(output, "f32", []), sample, predictions, LIBRARY)


def _require_plain_texts(first: Any) -> None:
    if type(first) is not Transformer:
        raise ExportError(
            f"the model begins with a {type(first).__name__}", "only one that begins with a `Transformer` is exported"
        )
    if set(first.modality_config) != {"text"} or first.processing_kwargs:
        raise ExportError(
            "the model has a chat template, `processing_kwargs`, or inputs other than texts",
            "the grid gives a tokenizer only the text, after the model's default prompt",
        )
