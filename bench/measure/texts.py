"""Real English texts for searches, and their embeddings. They are made of the glosses of Princeton University's WordNet 3.0."""

import functools
import importlib
import pathlib
import random
from collections.abc import Iterator

from harness import install

WORDNET = pathlib.Path("/usr/share/wordnet")
GLOSSES_PER_TEXT = 3
TENANTS = 1000
# sentence-transformers/all-MiniLM-L6-v2, with weights of 8 bits.
MODEL, MODEL_FILE, DIMENSIONS = "Xenova/all-MiniLM-L6-v2", "onnx/model_quantized.onnx", 384
BATCH_TEXTS = 64


@functools.cache
def glosses() -> list[tuple[str, str]]:
    """The first word of each meaning, and its gloss."""
    install.need_program("wn", "wordnet")
    lines = [line for file in sorted(WORDNET.glob("data.*")) for line in file.read_text("ascii").splitlines() if not line.startswith(" ")]
    return [(line.split()[4].replace("_", " "), line.partition("|")[2].strip()) for line in lines]


def documents(count: int, seed: int = 1) -> Iterator[tuple[int, int, str, str, str]]:
    """Yields a number, a tenant, a category, a title and a body."""
    rng = random.Random(seed)
    for number in range(count):
        words, parts = zip(*rng.choices(glosses(), k=GLOSSES_PER_TEXT), strict=True)
        yield number, rng.randrange(TENANTS), f"category {rng.randrange(20)}", " ".join(words[:2]), ". ".join(parts)


def embeddings(count: int) -> list[str]:
    """The embeddings of different definitions, as values of `vector`. Computing them takes minutes, so they are kept."""
    file = install.PEERS / f"embeddings-{count}.txt"
    definitions = sorted({gloss.partition(";")[0] for _, gloss in glosses()})
    install.once(file, [], lambda: file.write_text("\n".join(embed(random.Random(1).sample(definitions, count)))))
    return file.read_text().splitlines()


def embed(texts: list[str]) -> list[str]:
    install.import_from("venv-embeddings")
    hub, numpy, onnx, tokenizers = map(importlib.import_module, ("huggingface_hub", "numpy", "onnxruntime", "tokenizers"))
    tokenizer = tokenizers.Tokenizer.from_file(hub.hf_hub_download(MODEL, "tokenizer.json")).compile()
    options = onnx.SessionOptions()
    options.intra_op_num_threads = 1
    model = onnx.InferenceSession(hub.hf_hub_download(MODEL, MODEL_FILE), options)

    # Texts of the same length need no padding.
    tokens = [[token for token in tokenizer.encode(text).ids if token] for text in texts]
    by_length: dict[int, list[int]] = {}
    for at, own in enumerate(tokens):
        by_length.setdefault(len(own), []).append(at)

    vectors = [""] * len(texts)
    for batch in (same[first:first + BATCH_TEXTS] for same in by_length.values() for first in range(0, len(same), BATCH_TEXTS)):
        ids = numpy.array([tokens[at] for at in batch])
        means = model.run(None, {"input_ids": ids, "attention_mask": numpy.ones_like(ids), "token_type_ids": numpy.zeros_like(ids)})[0].mean(axis=1)
        for at, vector in zip(batch, means / numpy.linalg.norm(means, axis=1, keepdims=True), strict=True):
            vectors[at] = f"[{','.join(map(str, vector))}]"
    return vectors
