"""The outputs of a network that chooses one class for a text or an image."""

from collections import Counter
from collections.abc import Sequence

from .package import Output


def output(labels: Sequence[str]) -> Output:
    """The node turns the logits into `probabilities`, `label` and `confidence`."""
    return Output("logits", "f32", list(labels), activation="softmax")


def distinct(labels: Sequence[str]) -> list[str]:
    """Appends its number to each class that shares its label: ImageNet has two called `crane`."""
    counts = Counter(labels)
    return [f"{label} ({at})" if counts[label] > 1 else label for at, label in enumerate(labels)]
