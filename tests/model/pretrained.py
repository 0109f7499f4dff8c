"""Writes tests/model/pretrained: tiny models of texts and images in the layout of Hugging Face, with what the libraries compute.

Expected values come from tokenizers, Pillow, torchvision and ONNX Runtime: see requirements-torch.txt.
"""

import io
import json
import struct
import zlib
from pathlib import Path

import numpy as np
import onnxruntime
from onnx import TensorProto, helper, numpy_helper
from PIL import Image, ImageOps
from tokenizers import Regex, Tokenizer, models, normalizers, pre_tokenizers, processors, trainers
from torchvision import transforms

OUT = Path(__file__).parent / "pretrained"
RANDOM = np.random.default_rng(88)
TABLE_ROWS, POSITIONS, MAX_TOKENS, WIDTH = 96, 24, 16, 4
CORPUS = ["the kettle leaks, and the lid is loose!", "Café crème: très bon 1", "a good kettle works", "中文 😀 😀"]
# Each text is a piece and the number of its repetitions.
TEXTS = [
    ("the kettle leaks", 1),
    ("", 1),
    (" \t\n", 1),
    ("Café CRÈME, tre\u0300s     bon ﬁ", 1),
    ("😀 👩‍👩‍👧 中文", 1),
    ("a\0b\x07c\u200b\ufffd\u2028d\u00ad", 1),
    ("the [SEP] </s> lid", 1),
    ("k", 500),
    ("a good kettle works. ", 5_000),
    ("the lid is loose! ", 4),
]
# The library keeps every combination of the parts that it cuts off, so no pair has the longest text twice.
PAIRS = [(0, 3), (1, 1), (8, 0), (0, 9), (9, 4), (9, 9)]


def write(path, content):
    path = OUT / path
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content if isinstance(content, bytes) else json.dumps(content).encode() + b"\n")


def weights(name, *shape):
    return numpy_helper.from_array(RANDOM.normal(size=shape).astype(np.float32), name)


def export(path, nodes, inputs, outputs, constants):
    """Saves a graph, and returns a session of it. A port is its name, type and shape."""
    inputs, outputs = ([helper.make_tensor_value_info(*port) for port in ports] for ports in (inputs, outputs))
    graph = helper.make_graph(nodes, "tiny", inputs, outputs, constants)
    model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 18)], ir_version=8)
    write(path, model.SerializeToString())
    return onnxruntime.InferenceSession(model.SerializeToString())


def numbers(array):
    return [round(float(number), 6) for number in array.ravel()]


def softmax(logits):
    return np.exp(logits) / np.exp(logits).sum()


def tokenizer_of(path, model, trainer, normalizer, pre_tokenizer, processor):
    tokenizer = Tokenizer(model)
    tokenizer.normalizer, tokenizer.pre_tokenizer = normalizer, pre_tokenizer
    tokenizer.train_from_iterator(CORPUS, trainer)
    tokenizer.post_processor = processor
    # The engine must ignore both.
    tokenizer.enable_truncation(5)
    tokenizer.enable_padding(length=20)
    write(path, tokenizer.to_str().encode())
    tokenizer.enable_truncation(MAX_TOKENS)
    tokenizer.no_padding()
    return tokenizer


def tokenizers():
    def options(*special):
        return {"vocab_size": 70, "special_tokens": list(special), "show_progress": False}

    collapse = normalizers.Sequence([normalizers.NFKC(), normalizers.Replace(Regex(" {2,}"), " ")])
    roberta = processors.RobertaProcessing(("</s>", 1), ("<s>", 0))
    return {
        "encoder/tokenizer.json": (
            models.WordPiece(unk_token="[UNK]"),
            trainers.WordPieceTrainer(**options("[CLS]", "[SEP]", "[UNK]")),
            normalizers.BertNormalizer(),
            pre_tokenizers.BertPreTokenizer(),
            processors.BertProcessing(("[SEP]", 1), ("[CLS]", 0)),
        ),
        "bpe.json": (
            models.BPE(unk_token="<unk>"),
            trainers.BpeTrainer(**options("<s>", "</s>", "<unk>")),
            normalizers.NFC(),
            pre_tokenizers.Whitespace(),
            roberta,
        ),
        "unigram.json": (
            models.Unigram(),
            trainers.UnigramTrainer(unk_token="<unk>", **options("<s>", "</s>", "<unk>")),
            collapse,
            pre_tokenizers.Metaspace(),
            roberta,
        ),
    }


def encoder():
    """Each output depends on every id, type and position. A value is named `embedding`, as in PyTorch's exports."""
    node = helper.make_node
    nodes = [
        node("Gather", ["words", "input_ids"], ["embedding"]),
        node("Gather", ["types", "token_type_ids"], ["typed"]),
        node("Shape", ["input_ids"], ["length"], start=1),
        node("Slice", ["positions", "zero", "length"], ["placed"]),
        node("Sum", ["embedding", "typed", "placed"], ["sum"]),
        node("Cast", ["attention_mask"], ["mask"], to=TensorProto.FLOAT),
        node("Unsqueeze", ["mask", "two"], ["masks"]),
        node("Sin", ["sum"], ["waves"]),
        node("Mul", ["waves", "masks"], ["last_hidden_state"]),
        node("ReduceMean", ["last_hidden_state", "one"], ["mean"], keepdims=0),
        node("MatMul", ["mean", "head"], ["scores"]),
    ]
    constants = [weights("words", TABLE_ROWS, WIDTH), weights("types", 2, WIDTH), weights("positions", POSITIONS, WIDTH)]
    constants += [weights("head", WIDTH, 2)]
    constants += [numpy_helper.from_array(np.array([at]), name) for at, name in enumerate(["zero", "one", "two"])]
    kinds = {"input_ids": TensorProto.INT64, "attention_mask": TensorProto.INT32, "token_type_ids": TensorProto.INT64}
    inputs = [(name, kind, ["batch", "sequence"]) for name, kind in kinds.items()]
    outputs = [("last_hidden_state", TensorProto.FLOAT, ["batch", "sequence", WIDTH]), ("scores", TensorProto.FLOAT, ["batch", 2])]
    write("encoder/config.json", {"model_type": "bert", "max_position_embeddings": POSITIONS})
    write("encoder/sentence_bert_config.json", {"max_seq_length": MAX_TOKENS, "do_lower_case": False})
    modules = {"Transformer": "", "Pooling": "1_Pooling", "Normalize": "2_Normalize"}
    write("encoder/modules.json", [{"path": path, "type": f"sentence_transformers.models.{kind}"} for kind, path in modules.items()])
    write("encoder/1_Pooling/config.json", {"pooling_mode_cls_token": False, "pooling_mode_mean_tokens": True})
    return export("encoder/onnx/model.onnx", nodes, inputs, outputs, constants)


def texts():
    session, expected = encoder(), {}
    whole = [piece * times for piece, times in TEXTS]
    for path, parts in tokenizers().items():
        tokenizer = tokenizer_of(path, *parts)

        def run(*row, tokenizer=tokenizer):
            tokens = tokenizer.encode(*row)
            mask = np.array([tokens.attention_mask], np.int32)
            return session.run(None, {"input_ids": [tokens.ids], "attention_mask": mask, "token_type_ids": [tokens.type_ids]})

        means = [run(text)[0].mean(axis=1) for text in whole]
        expected[path] = {
            "embeddings": [numbers(mean / np.linalg.norm(mean)) for mean in means],
            "pairs": [numbers(softmax(run("a " + whole[first], whole[second])[1])) for first, second in PAIRS],
            "first": numbers(run(whole[0])[0][:, 0]),
        }
    write("texts.json", {"texts": TEXTS, "pairs": PAIRS, "expected": expected})


def png(width, height, depth, colour, lines, *chunks):
    """A PNG file, also of the kinds that Pillow cannot write."""
    header = struct.pack(">IIBBBBB", width, height, depth, colour, 0, 0, 0)
    pixels = zlib.compress(b"".join(b"\0" + line for line in lines), 9)
    chunks = [b"IHDR" + header, *chunks, b"IDAT" + pixels, b"IEND"]
    return b"\x89PNG\r\n\x1a\n" + b"".join(struct.pack(f">I{len(it)}sI", len(it) - 4, it, zlib.crc32(it)) for it in chunks)


def image_files():
    def saved(image, kind, **options):
        file = io.BytesIO()
        image.save(file, kind, **options)
        return file.getvalue()

    def noise(width, height, channels=3):
        return Image.fromarray(RANDOM.integers(0, 256, (height, width, channels), np.uint8))

    def wide(colour, channels, high):
        return png(6, 5, 16, colour, [line.astype(">u2").tobytes() for line in RANDOM.integers(0, high, (5, 6 * channels))])

    def turned(orientation, endian=">"):
        exif = Image.Exif()
        exif.endian = endian
        exif[0x0112] = orientation
        return exif

    photo = noise(4, 3).resize((37, 23), Image.BICUBIC)
    files = {
        "rgb.png": saved(noise(21, 13), "PNG"),
        "alpha.png": saved(noise(5, 7, 4), "PNG"),
        "grey.png": saved(noise(13, 17).convert("L"), "PNG"),
        "grey_alpha.png": saved(noise(9, 9, 4).convert("LA"), "PNG"),
        "bits.png": saved(noise(30, 19).convert("1"), "PNG"),
        "palette.png": saved(noise(14, 12).quantize(7), "PNG", transparency=2),
        "grey16.png": wide(0, 1, 400),
        "rgb16.png": wide(2, 3, 65_536),
        "strip.png": saved(noise(2, 3).resize((10_000, 3), Image.NEAREST), "PNG"),
        "photo.jpg": saved(photo, "JPEG", optimize=True),
        "progressive.jpg": saved(photo, "JPEG", progressive=True, subsampling=0),
        "grey.jpg": saved(photo.convert("L"), "JPEG", optimize=True),
        "cmyk.jpg": saved(Image.merge("CMYK", [*photo.split(), photo.convert("L")]), "JPEG", optimize=True),
        "sideways.jpg": saved(photo, "JPEG", optimize=True, exif=turned(6)),
    }

    # These have a generator of their own, which leaves the numbers of the other fixtures as they are.
    random = np.random.default_rng(113)
    rgba = Image.fromarray(random.integers(0, 256, (9, 14, 4), np.uint8))
    rgb, smooth = rgba.convert("RGB"), rgba.resize((37, 23), Image.BICUBIC)
    # Regions with different statistics make the encoder use several groups of prefix codes.
    regions = random.integers(0, 2, (96, 96, 3), np.uint8) * 3
    regions[48:] = random.integers(0, 8, (48, 96, 3), np.uint8) * 32
    plain, exif = saved(rgb, "PNG"), b"eXIf" + turned(8).tobytes()[6:]
    late = struct.pack(f">I{len(exif)}sI", len(exif) - 4, exif, zlib.crc32(exif))
    return files | {
        **{f"turned_{value}.png": saved(rgb, "PNG", exif=turned(value, "<>"[value % 2])) for value in range(1, 10)},
        "turned_late.png": plain[:-12] + late + plain[-12:],
        "turned_xmp.jpg": saved(smooth.convert("RGB"), "JPEG", optimize=True, xmp=b'<x tiff:Orientation="5"/>'),
        "turned.webp": saved(rgb, "WEBP", lossless=True, exif=turned(7), xmp=b"<tiff:Orientation>3</tiff:Orientation>"),
        "lossy.webp": saved(smooth.convert("RGB"), "WEBP"),
        "lossy_alpha.webp": saved(smooth, "WEBP"),
        "alpha.webp": saved(rgba, "WEBP", lossless=True),
        "palette.webp": saved(rgb.quantize(3).convert("RGB"), "WEBP", lossless=True),
        "groups.webp": saved(Image.fromarray(regions), "WEBP", lossless=True, method=6, quality=100),
    }


def images():
    nodes = [helper.make_node("Flatten", ["image"], ["pixels"]), helper.make_node("MatMul", ["pixels", "head"], ["logits"])]
    outputs = [("logits", TensorProto.FLOAT, ["batch", 3]), ("pixels", TensorProto.FLOAT, ["batch", 48])]
    session = export("vision/model.onnx", nodes, [("image", TensorProto.FLOAT, ["batch", 3, 4, 4])], outputs, [weights("head", 48, 3)])
    mean, std = [0.485, 0.456, 0.406], [0.9, 0.8, 0.7]
    config = {"input_size": [3, 4, 4], "interpolation": "bicubic", "crop_pct": 0.55, "mean": mean, "std": std}
    write("vision/config.json", {"label_names": ["kettle", "lid", "cup"], "num_classes": 3, "pretrained_cfg": config})
    crop = transforms.Compose([transforms.Resize(7, Image.BICUBIC), transforms.CenterCrop(4)])
    normalize = transforms.Compose([transforms.ToTensor(), transforms.Normalize(mean, std)])
    expected = {}
    for name, file in image_files().items():
        write(f"images/{name}", file)
        image = ImageOps.exif_transpose(Image.open(io.BytesIO(file))).convert("RGB")
        squashed = image.resize((11, 7), Image.BILINEAR).crop((3, 1, 7, 5))
        logits = session.run(None, {"image": normalize(crop(image)).numpy()[None]})[0]
        cropped, squashed = (np.asarray(it).transpose(2, 0, 1).ravel().tolist() for it in (crop(image), squashed))
        expected[name] = {"cropped": cropped, "squashed": squashed, "probabilities": numbers(softmax(logits))}
    write("images.json", expected)
    write("images/bomb.png", png(60_000, 60_000, 1, 0, [bytes(7_500)]))
    write("images/large.png", png(2_000, 2_000, 1, 0, [bytes(250)] * 2_000))
    # The text and the profile expand to 2 MB each.
    zeros = zlib.compress(bytes(2_000_000), 9)
    write("images/chunks.png", png(1, 1, 8, 0, [b"\x80"], b"iCCPp\0\0" + zeros, b"zTXtt\0\0" + zeros))

    # A golden sample of the graph that a deploy makes.
    file, probabilities = (OUT / "images/rgb.png").read_bytes(), expected["rgb.png"]["probabilities"]
    label = [b"kettle", b"lid", b"cup"][np.argmax(probabilities)]
    for name, tensor in {
        "input_0": TensorProto(data_type=TensorProto.STRING, dims=[1, 1], string_data=[file]),
        "output_0": numpy_helper.from_array(np.array([probabilities], np.float32)),
        "output_1": TensorProto(data_type=TensorProto.STRING, dims=[1], string_data=[label]),
        "output_2": numpy_helper.from_array(np.array([[max(probabilities)]], np.float32)),
    }.items():
        write(f"vision/test_data_set_0/{name}.pb", tensor.SerializeToString())


if __name__ == "__main__":
    texts()
    images()
