"""Generates the replies of the `content` action. They are deterministic, so callers can verify them."""

import functools
import itertools
import json
import random
import string
import uuid


@functools.lru_cache(maxsize=16)
def generate(request: bytes) -> tuple[bytes, str]:
    """Returns the content and media type for a request of the form `random SIZE` or `json SIZE`."""
    kind, size = request.split()
    if kind == b"json":
        return _catalogue(int(size)), "application/json"
    return random.Random(0).randbytes(int(size)), "application/octet-stream"


def _catalogue(size: int) -> bytes:
    """Returns a product listing of about `size` bytes, with repeated keys, unique IDs and some prose."""
    generator = random.Random(0)
    words = ["".join(generator.choices(string.ascii_lowercase, k=generator.randint(2, 9))) for _ in range(2000)]
    # Word frequencies follow Zipf's law, as in natural language.
    weights = list(itertools.accumulate(1 / rank for rank in range(1, len(words) + 1)))

    def text(length: int) -> str:
        return " ".join(generator.choices(words, cum_weights=weights, k=length))

    items: list[str] = []
    total = 0
    while total < size:
        number = generator.randrange(10**8)
        seller = generator.randrange(50)
        item = {
            "id": str(uuid.UUID(int=generator.getrandbits(128), version=4)),
            "title": text(5),
            "description": text(15),
            "url": f"https://shop.example.com/products/{number}",
            "image": {"url": f"https://images.example.com/products/{number}/large.jpg", "width": 800, "height": 600},
            "price": {"amount": generator.randrange(100, 50_000) / 100, "currency": "EUR"},
            "availability": generator.choice(["in_stock", "in_stock", "low_stock", "sold_out"]),
            "rating": {"average": generator.randint(10, 50) / 10, "count": generator.randrange(2000)},
            "seller": {"id": seller, "name": words[100 + seller], "verified": seller % 3 > 0},
            "updated_at": 1_700_000_000 + generator.randrange(10**7),
        }
        items.append(json.dumps(item, separators=(",", ":")))
        total += len(items[-1]) + 1
    return f'{{"items":[{",".join(items)}]}}'.encode()
