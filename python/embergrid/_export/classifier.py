"""The outputs of a network that chooses one class for a text or an image."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

from .._model import CONFIDENCE
from .package import Output

#: The outputs of the exported graph. The node turns the first into `probabilities` and `label`.
OUTPUTS = ("logits", CONFIDENCE)


def tensors(logits: Any) -> tuple[Any, Any]:
    """The values of `OUTPUTS`, in PyTorch."""
    return logits, logits.softmax(1).amax(1, keepdim=True)


def output(labels: Sequence[str]) -> Output:
    return Output(OUTPUTS[0], "f32", list(labels), activation="softmax")


def distinct(labels: Sequence[str]) -> list[str]:
    """Appends its number to each class that shares its label: ImageNet has two called `crane`."""
    counts = Counter(labels)
    return [f"{label} ({at})" if counts[label] > 1 else label for at, label in enumerate(labels)]
