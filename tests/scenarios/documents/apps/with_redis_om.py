"""Redis OM's models in hashes and in JSON."""

from corpus import TEXTS
from redis_om import EmbeddedJsonModel, Field, HashModel, JsonModel, Migrator

from support.harness import equal


class Address(EmbeddedJsonModel, index=True):
    city: str = Field(index=True)


class Flat(HashModel, index=True):
    mail: str = Field(index=True)
    n: int = Field(index=True, sortable=True)
    text: str = Field(index=True, full_text_search=True)
    active: bool = Field(index=True)


class Nested(JsonModel, index=True):
    mail: str = Field(index=True)
    n: int = Field(index=True, sortable=True)
    text: str = Field(index=True, full_text_search=True)
    active: bool = Field(index=True)
    address: Address
    tags: list[str] = Field(index=True)


def queries_follow_the_saved_models(model, *more_cases):
    for n, text in enumerate(TEXTS):
        nested = {"address": Address(city=f"New {n}"), "tags": text.split()} if model is Nested else {}
        model(mail=f"u{n}@example.org", n=n, text=text, active=n == 1, **nested).save()
    for condition, numbers in [
        (model.mail == "u1@example.org", [1]),
        (model.mail != "u1@example.org", [2, 0]),
        (model.mail.startswith("u2"), [2]),
        ((model.n < 1) | (model.n >= 2), [2, 0]),
        (~(model.n == 1) & (model.n > 0), [2]),
        (model.text % "whales", [1]),
        (model.active == True, [1]),  # noqa: E712
        *more_cases,
    ]:
        query = model.find(condition).sort_by("-n")
        equal([it.n for it in query.all()], numbers, query.query)
    model.find(model.n == 0).first().update(n=9)
    model.find(model.n == 9).delete()
    equal([model.find().count(), len(list(model.all_pks()))], [2, 2])


# The second run finds the indexes of the first.
Migrator().run()
Migrator().run()
queries_follow_the_saved_models(Flat)
queries_follow_the_saved_models(Nested, (Nested.address.city == "New 1", [1]), (Nested.tags << ["red"], [0]))
