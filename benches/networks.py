"""Pretrained networks for texts and images: CPU time of a call beside ONNX Runtime, one row on one thread.

    python benches/networks.py DIRECTORY [NETWORK ..] [--rounds N] [--backend NAME] [--program PATH] [--profile]

It downloads the networks from Hugging Face, and keeps their ONNX files in DIRECTORY. It needs Linux, `onnx` and `onnxruntime`, and
for the first run `torch`, `onnxscript`, `transformers` and `timm`. Without `--program`, it builds benches/network.rs with the
profile `release`. The sides alternate on the same input, and a figure is the median of the rounds. Tokenizing and decoding are left out.
"""

import argparse
import shutil
import subprocess
import tempfile
import time
from collections import Counter
from functools import partial
from json import loads
from pathlib import Path
from statistics import median

import numpy as np
import onnx
import onnxruntime
from processes import cpu_seconds

TOKENS = 32, 128
IMAGE = 1, 3, 224, 224
# The CPU time of ONNX Runtime in one round.
ROUND_SECONDS = 0.15


def download(repository, name, path):
    from huggingface_hub import hf_hub_download

    shutil.copyfile(hf_hub_download(repository, name), path)


def export_text(repository, kind, names, path):
    import torch
    import transformers

    model = getattr(transformers, kind).from_pretrained(repository).eval()
    inputs = {name: torch.ones(2, 8, dtype=torch.int64) for name in names}
    shapes = {name: {0: "rows", 1: "tokens"} for name in names}
    torch.onnx.export(model, (), path, kwargs=inputs, dynamic_shapes=shapes, dynamo=True, external_data=False, verbose=False)


def export_image(name, path):
    import timm
    import torch

    model = timm.create_model(name, pretrained=True).eval()
    torch.onnx.export(model, (torch.ones(IMAGE),), path, dynamo=True, external_data=False, verbose=False)


BERT = "input_ids", "attention_mask", "token_type_ids"
CLASSIFIER = "AutoModelForSequenceClassification"
NETWORKS = {
    "minilm-hub": partial(download, "Xenova/all-MiniLM-L6-v2", "onnx/model.onnx"),
    "minilm-8-bit": partial(download, "Xenova/all-MiniLM-L6-v2", "onnx/model_quantized.onnx"),
    "minilm": partial(export_text, "sentence-transformers/all-MiniLM-L6-v2", "AutoModel", BERT),
    "cross-encoder": partial(export_text, "cross-encoder/ms-marco-MiniLM-L6-v2", CLASSIFIER, BERT),
    "distilbert": partial(export_text, "distilbert/distilbert-base-uncased-finetuned-sst-2-english", CLASSIFIER, BERT[:2]),
    "resnet-18": partial(export_image, "resnet18.a1_in1k"),
}


def inputs_of(names):
    """Yields the title and the inputs of each case."""
    random = np.random.default_rng(0)
    if "input_ids" not in names:
        yield "an image", {names[0]: random.standard_normal(IMAGE, np.float32)}
        return
    for tokens in TOKENS:
        ids = random.integers(1_000, 30_000, (1, tokens))
        text = dict(zip(BERT, (ids, np.ones_like(ids), np.zeros_like(ids))))
        yield f"{tokens} tokens", {name: text[name] for name in names}


def session_of(path):
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    return onnxruntime.InferenceSession(path, options)


def write_sample(directory, inputs, outputs):
    for prefix, arrays in ("input", inputs), ("output", outputs):
        for number, array in enumerate(arrays):
            onnx.save_tensor(onnx.numpy_helper.from_array(array), f"{directory}/{prefix}_{number}.pb")


def theirs(session, inputs, calls):
    """The CPU seconds of a call."""
    start = time.thread_time()
    for _ in range(calls):
        session.run(None, inputs)
    return (time.thread_time() - start) / calls


def ours(engine, sample, calls):
    """The CPU seconds of a call, and the engine's report."""
    start = cpu_seconds(engine.pid)
    print(calls, sample, file=engine.stdin, flush=True)
    report = loads(engine.stdout.readline())
    return (cpu_seconds(engine.pid) - start) / calls, report


def compare(title, engine, session, inputs, arguments):
    with tempfile.TemporaryDirectory() as sample:
        write_sample(sample, inputs.values(), session.run(None, inputs))
        ours(engine, sample, 1)
        calls = max(1, round(ROUND_SECONDS / theirs(session, inputs, 1)))
        rounds = [(*ours(engine, sample, calls), theirs(session, inputs, calls)) for _ in range(arguments.rounds)]
    own, reports, other = zip(*rounds)
    ratio = median(one / two for one, two in zip(own, other))
    times = f"{median(own) * 1e3:.1f} ms against {median(other) * 1e3:.1f}: {ratio:.2f}x the time"
    print(f"{title}: {times}; outputs differ by {reports[0]['difference']:.1e}", flush=True)
    if arguments.profile:
        profile = Counter({name: min(report["profile"][name] for report in reports) for name in reports[0]["profile"]})
        print("   ", ", ".join(f"{name} {micros / 1e3:.2f}" for name, micros in profile.most_common(12)), flush=True)


def build():
    command = "cargo build --locked --release --package embergrid-engine --bench network --message-format json"
    messages = subprocess.run(command.split(), check=True, stdout=subprocess.PIPE).stdout.splitlines()
    return next(path for message in reversed(messages) if (path := loads(message).get("executable")))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("directory", type=Path)
    parser.add_argument("networks", nargs="*", metavar="network", help=", ".join(NETWORKS))
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--backend", default="native")
    parser.add_argument("--program", help="a build of benches/network.rs")
    parser.add_argument("--profile", action="store_true", help="also print the milliseconds of the slowest operators")
    arguments = parser.parse_intermixed_args()
    program = arguments.program or build()
    arguments.directory.mkdir(parents=True, exist_ok=True)
    for name in arguments.networks or NETWORKS:
        path = arguments.directory / f"{name}.onnx"
        if not path.exists():
            NETWORKS[name](path)
        session, command = session_of(path), [program, path, arguments.backend]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as engine:
            for case, inputs in inputs_of([port.name for port in session.get_inputs()]):
                compare(f"{name}, {case}", engine, session, inputs, arguments)


if __name__ == "__main__":
    main()
