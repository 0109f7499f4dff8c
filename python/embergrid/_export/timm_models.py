"""The image models of timm, with the transform that they were evaluated with."""

import math
from typing import Any

import timm
import torch

from .._model import EMBEDDING
from . import classifier, images, pytorch
from .package import Output, Package
from .sample import Sample

LIBRARY = f"timm=={timm.__version__}"


def export(model: Any, sample: Sample) -> Package:
    """Gives the softmax of a classifier, and the embedding of a model with `num_classes=0`."""
    pytorch.require_singles(model)
    model, sample = pytorch.for_inference(model), images.rows(sample)
    config = timm.data.resolve_model_data_config(model)
    prepare, transform = timm.data.create_transform(**config), _transform(config)
    media, example = transform.media(sample, prepare), {"pixels": torch.tensor(transform.example())}
    is_classifier = bool(getattr(model, "num_classes", 0))

    def predict(frame: Any) -> Any:
        with torch.no_grad():
            result = model(torch.stack([prepare(image) for image in images.decode(frame)]))
        return (result.softmax(1) if is_classifier else result).numpy()

    output = classifier.output(classifier.distinct(_labels(model))) if is_classifier else Output(EMBEDDING, "f32", [])
    graph = pytorch.trace(model, lambda net, pixels: net(pixels).flatten(1), example, [output.name])
    return Package.of_media(graph, media, output, sample, predict, LIBRARY)


def _transform(config: dict[str, Any]) -> images.Transform:
    _, height, width = config["input_size"]
    resized = math.floor(height / config["crop_pct"]), math.floor(width / config["crop_pct"])
    size = resized if config["crop_mode"] == "squash" else min(resized)
    mean, std = tuple(config["mean"]), tuple(config["std"])
    return images.Transform(size, (height, width), config["interpolation"], mean, std, "half_even")


def _labels(model: Any) -> list[str]:
    """The names in the model's configuration, else those of ImageNet if it has as many classes, else numbers."""
    config, classes = model.pretrained_cfg, range(model.num_classes)
    if len(names := config.get("label_names") or []) == len(classes):
        return list(names)
    if config.get("num_classes") == len(classes) and (subset := timm.data.infer_imagenet_subset(model)):
        imagenet = timm.data.ImageNetInfo(subset)
        # A description is a list of synonyms.
        return [imagenet.index_to_description(at).partition(",")[0] for at in classes]
    return [str(at) for at in classes]
