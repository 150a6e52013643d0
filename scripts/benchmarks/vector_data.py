"""The vectors of `scripts/bench vectors`. `vector_data.py COUNT DIMENSIONS FILE` writes synthetic ones as floats."""

import importlib
import pathlib
import random
import re
import sys
import sysconfig
from typing import Any

# Only scripts/install frameworks installs these libraries, so mypy must not look for them.
numpy = importlib.import_module("numpy")

Matrix = Any
QUERIES, NEIGHBOURS = 1000, 10
# Embeddings lie near a subspace of few dimensions, in overlapping clusters of unequal size, and share a direction.
LATENT, CLUSTERS, SPREAD, NOISE, BIAS = 48, 200, 1.5, 0.2, 0.3
CHUNK = 20_000
MODEL, BATCH = "Xenova/all-MiniLM-L6-v2", 64


def normalized(rows: Matrix) -> Matrix:
    return (rows / numpy.linalg.norm(rows, axis=1, keepdims=True)).astype("float32")


def synthetic(count: int, dimensions: int, seed: int = 1) -> Matrix:
    """Vectors of length 1. All seeds draw from the same distribution."""
    shape, draws = numpy.random.default_rng(0), numpy.random.default_rng(seed)
    decay = (1 + numpy.arange(LATENT)[:, None]) ** -0.3
    basis = (shape.standard_normal((LATENT, dimensions)) * decay).astype("float32")
    centres, weights = shape.standard_normal((CLUSTERS, LATENT)), shape.dirichlet([2] * CLUSTERS)
    bias, rows = BIAS * normalized(shape.standard_normal((1, dimensions))), numpy.empty((count, dimensions), "float32")
    for first in range(0, count, CHUNK):
        size = min(CHUNK, count - first)
        latent = centres[draws.choice(CLUSTERS, size, p=weights)] + SPREAD * draws.standard_normal((size, LATENT))
        noise = NOISE * normalized(draws.standard_normal((size, dimensions), "float32"))
        rows[first : first + size] = normalized(normalized(latent.astype("float32") @ basis) + noise + bias)
    return rows


def sentences(count: int) -> list[str]:
    """Lines of English from the comments and documentation in Python's library and the installed packages."""
    prose, found = re.compile(r"(?:[A-Za-z]+[,.]? ){6,}[a-z]+"), set()
    for root in ("stdlib", "purelib"):
        for path in pathlib.Path(sysconfig.get_path(root)).rglob("*.py"):
            found.update(prose.findall(path.read_text(errors="replace")))
    if len(found) < count:
        sys.exit(f"there are only {len(found):,} sentences, of which the queries need {QUERIES:,}")
    return random.Random(1).sample(sorted(found), count)


def embeddings(count: int, cache: pathlib.Path) -> Matrix:
    """The embeddings of so many sentences. They are computed once."""
    path = cache / f"embeddings-{count}.npy"
    if not path.exists():
        hub, onnx, tokenizers = map(importlib.import_module, ("huggingface_hub", "onnxruntime", "tokenizers"))
        model = onnx.InferenceSession(hub.hf_hub_download(MODEL, "onnx/model.onnx"))
        tokenizer = tokenizers.Tokenizer.from_pretrained(MODEL)
        tokenizer.padding = tokenizers.Padding()
        tokenizer = tokenizer.compile()
        # Texts of similar length need little padding.
        texts, rows = sorted(sentences(count), key=len), []
        for first in range(0, count, BATCH):
            ids = numpy.array([it.ids for it in tokenizer.encode_batch(texts[first : first + BATCH])])
            mask = numpy.sign(ids)
            (tokens,) = model.run(None, {"input_ids": ids, "attention_mask": mask, "token_type_ids": 0 * ids})
            rows.append(normalized((tokens * mask[:, :, None]).sum(axis=1)))
        numpy.save(path, numpy.random.default_rng(1).permutation(numpy.concatenate(rows)))
    return numpy.load(path)


def nearest(vectors: Matrix, queries: Matrix, step: int = 1) -> list[set[int]]:
    """The true neighbours of each query among every `step`th vector."""
    scores = (row for first in range(0, len(queries), 100) for row in queries[first : first + 100] @ vectors[::step].T)
    return [set((step * numpy.argpartition(row, -NEIGHBOURS)[-NEIGHBOURS:]).tolist()) for row in scores]


if __name__ == "__main__":
    synthetic(int(sys.argv[1]) + QUERIES, int(sys.argv[2])).tofile(sys.argv[3])
