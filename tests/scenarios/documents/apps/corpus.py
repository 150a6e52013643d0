"""What the programs share: the server's URL, which is their last argument, some texts, and their embeddings.

After the import of this module, a program can reach no other host than 127.0.0.1.
"""

import os
import sys
import zlib

# Redis OM reads the variable.
URL = os.environ["REDIS_OM_URL"] = sys.argv[-1]
TEXTS = APPLES, WHALES, FROGS = ["red apples grow", "blue whales swim", "green frogs jumping"]
DIMENSIONS = 64


def embed(text, **_):
    """Texts are near if they share words."""
    vector = [0.001] * DIMENSIONS
    for word in text.lower().split():
        vector[zlib.crc32(word.encode()) % DIMENSIONS] += 1
    return vector


def embed_all(texts):
    return [embed(text) for text in texts]


def refuse_other_hosts(event, arguments):
    if event in ("socket.getaddrinfo", "socket.connect"):
        host = arguments[1][0] if event == "socket.connect" else arguments[0]
        if host != "127.0.0.1":
            raise PermissionError(f"a library tries to reach {host}")


sys.addaudithook(refuse_other_hosts)
