"""django_site.py PORT [PID]: Django's caches, sessions and locks, and channel layers. A failed assertion exits with 1.
The process PID is killed while they are in use."""

import asyncio
import os
import signal
import sys

import django
from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer
from django.conf import settings

PORT = int(sys.argv[1])


def configure():
    url = f"redis://127.0.0.1:{PORT}"
    settings.configure(SESSION_ENGINE="django.contrib.sessions.backends.cache", CACHES={
        "default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"{url}/1"},
        "builtin": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"{url}/2"}})
    django.setup()


def use_caches():
    from django.core.cache import caches
    for name in ("default", "builtin"):
        cache = caches[name]
        cache.set_many({"user": {"name": "Ada"}, "visits": 1}, timeout=60)
        assert cache.get_many(["user", "visits", "none"]) == {"user": {"name": "Ada"}, "visits": 1}
        assert cache.incr("visits", 4) == 5
        assert not cache.add("visits", 1)
        assert cache.touch("visits", 100)
    cache = caches["default"]
    assert sorted(cache.keys("*")) == ["user", "visits"]
    assert 60 < cache.ttl("visits") <= 100
    assert cache.delete_pattern("vis*") == 1
    with cache.lock("order", timeout=10):
        assert not cache.lock("order", timeout=10, blocking=False).acquire()
    caches["builtin"].clear()
    assert caches["builtin"].get("user") is None
    assert cache.get("user") == {"name": "Ada"}, "clear() has removed the keys of another database"


def use_sessions():
    from django.contrib.sessions.backends.cache import SessionStore
    session = SessionStore()
    session["cart"] = [3, 4]
    session.save()
    assert SessionStore(session.session_key)["cart"] == [3, 4]
    session.delete()
    assert not SessionStore().exists(session.session_key)


async def use_channels():
    """A message to a group reaches each of its channels, also those of another process."""
    for kind in (RedisChannelLayer, RedisPubSubChannelLayer):
        layers = [kind(hosts=[("127.0.0.1", PORT)]) for _ in range(2)]
        channels = [await layer.new_channel() for layer in layers]
        for layer, channel in zip(layers, channels):
            await layer.group_add("room", channel)
        for number in range(10):
            await layers[0].group_send("room", {"type": "chat", "number": number})
        for layer, channel in zip(layers, channels):
            numbers = [(await asyncio.wait_for(layer.receive(channel), 10))["number"] for _ in range(10)]
            assert numbers == list(range(10)), numbers


async def keep_state():
    """A session, a counter, a lock and a message outlast the killed process."""
    from django.contrib.sessions.backends.cache import SessionStore
    from django.core.cache import cache
    session, layer = SessionStore(), RedisChannelLayer(hosts=[("127.0.0.1", PORT)])
    session["user"] = "Ada"
    session.save()
    cache.set("orders", 1)
    await layer.send("mail", {"type": "welcome"})
    with cache.lock("report", timeout=100):
        assert cache.incr("orders") == 2
        for victim in sys.argv[2:]:
            os.kill(int(victim), signal.SIGKILL)
        assert SessionStore(session.session_key)["user"] == "Ada"
        assert not cache.lock("report", blocking=False).acquire()
        assert cache.incr("orders") == 3
    assert await asyncio.wait_for(layer.receive("mail"), 20) == {"type": "welcome"}
    cache.clear()


configure()
asyncio.run(keep_state())
use_caches()
use_sessions()
asyncio.run(use_channels())
