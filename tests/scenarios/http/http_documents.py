"""The HTTP writes that leave a JSON document a document, and those that store a string."""

import concurrent.futures
import json

from support import moves
from support.balancer import Balancer
from support.cluster import Cluster
from support.deployment import expect
from support.harness import check, contains, equal, scenario
from support.http import Client, basic
from support.server import eventually

JSON = "application/json"
OLD = '{"9":18446744073709551615,"1":2.0,"city":"oslo"}'
NEW = '{"9":18446744073709551615,"1":2.0,"city":"Zoë"}'


def version(client, key):
    return client.send("GET", f"/v1/kv/{key}")[2]["ETag"] or "*"


def put(query="", **headers):
    """A way to write: a function of a client, a key, a text and further parameters. `If_Match=True` reads the ETag."""
    return writer("PUT", "/v1/kv/", "{}", query, headers)


def post(query="", **headers):
    return writer("POST", "/v1/", '{{"value": {}}}', query, headers)


def writer(method, path, form, query, headers):
    def write(client, key, text, more=""):
        sent = {name: version(client, key) if value is True else value for name, value in headers.items()}
        return client.send(method, f"{path}{key}?{query}{more}", form.format(text).encode(), **sent)

    return write


UNCONDITIONAL = [put("type=json"), put("type=JSON"), put("Type=js%4Fn"), post("type=json"), post("type=JSON")]
TYPED_WITH_CONDITION = [put("type=JSON", If_Match=True), post("type=json", If_Match=True, Content_Type=JSON)]
WRITTEN_BACK = [
    put(If_Match=True, Content_Type=JSON),
    put(If_Match="*", Content_Type="Application/JSON; charset=utf-8"),
    post(If_Match=True),
    post(If_None_Match='"another"'),
]
KEEPING = UNCONDITIONAL + TYPED_WITH_CONDITION + WRITTEN_BACK
OVERWRITING = [
    put(),
    put(Content_Type=JSON),
    put(If_Match=True),
    put(If_Match=True, Content_Type="text/plain"),
    put("type=string", If_Match=True, Content_Type=JSON),
    put("type=STRING"),
    post(Content_Type=JSON),
    post("type=string", If_Match=True),
]


def check_documents_stay(node, client, key):
    for write in KEEPING:
        expect(node, (("JSON.SET", key, "$", OLD), "OK"), (("EXPIRE", key, 5000), 1))
        status, body, _ = write(client, key, '{"city": ')
        equal([status, node.call("JSON.GET", key)], [400, OLD.encode()], body)
        check(node.call("TTL", key) > 4000, "a rejected write has changed the TTL")
        status, body, headers = write(client, key, NEW.replace(",", ", "), "&ttl=900")
        check(status in (200, 204), body)
        equal([node.call("JSON.GET", key), headers["ETag"]], [NEW.encode(), version(client, key)])
        check(0 < node.call("TTL", key) <= 900, "the TTL is not set")
        equal(node.call("FT.SEARCH", "cities", "@city:{zoë}", "NOCONTENT"), [1, key.encode()])
        check(write(client, key, OLD)[0] in (200, 204), "the second write has failed")
        expect(node, (("TTL", key), -1), (("JSON.GET", key), OLD.encode()))


def create_index(node):
    expect(node, ("FT.CREATE cities ON JSON SCHEMA $.city AS city TAG", "OK"))


@scenario(only_marline=True, seconds=120)
def a_document_that_is_written_back_stays_a_document(deployment):
    create_index(deployment.front)
    check_documents_stay(deployment.front, Client(deployment.front), "k")


@scenario(only_marline=True, seconds=180)
def spread_documents_stay_documents_on_every_node_and_through_the_balancer():
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        node = cluster.nodes[0]
        moves.move(node, "SPREAD", "doc:", "FORCE")
        create_index(node)
        eventually(balancer.knows_leaders, "the balancer does not know the leaders")
        for number, target in enumerate([*cluster.nodes, balancer, balancer]):
            check_documents_stay(node, Client(target), f"doc:{number}")


@scenario(only_marline=True, quick=True)
def other_writes_and_other_keys_get_a_string(server):
    client = Client(server)
    cases = [(it, ("JSON.SET", "k", "$", OLD)) for it in OVERWRITING]
    cases += [(it, ("SET", "k", "old")) for it in WRITTEN_BACK]
    for write, before in cases:
        server.call("DEL", "k")
        server.call(*before)
        check(write(client, "k", "[1, 2]", "&ttl=900")[0] in (200, 204), before)
        equal(server.call("GET", "k"), b"[1, 2]", before)
        check(0 < server.call("TTL", "k") <= 900, "the TTL is not set")


@scenario(only_marline=True, quick=True)
def type_json_stores_a_document_whatever_the_key_holds(server):
    client = Client(server)
    cases = [(it, ("SET", "k", "old")) for it in UNCONDITIONAL + TYPED_WITH_CONDITION]
    cases += [(it, before) for it in UNCONDITIONAL for before in (("PING",), ("HSET", "k", "f", "v"))]
    for write, before in cases:
        server.call("DEL", "k")
        server.call(*before)
        stored = server.call("DUMP", "k")
        equal([write(client, "k", "no JSON")[0], server.call("DUMP", "k")], [400, stored], before)
        check(write(client, "k", "[1, 2]", "&ttl=900")[0] in (200, 204), before)
        equal(server.call("JSON.GET", "k"), b"[1,2]", before)
        check(0 < server.call("TTL", "k") <= 900, "the TTL is not set")
    equal([post("type=json")(client, "k", '"[1]"')[0], server.call("JSON.GET", "k")], [200, b'"[1]"'])


@scenario(only_marline=True, quick=True)
def a_document_is_returned_in_json_and_has_conditions(server):
    client = Client(server)
    for text in (OLD, '"[1]"', "null", '{"base64":"QQ=="}'):
        expect(server, (("JSON.SET", 'k"', "$", text), "OK"))
        status, body, headers = client.send("GET", "/v1/k%22")
        equal([status, body.decode(), headers["Content-Type"]], [200, f'{{"key":"k\\"","value":{text}}}\n', JSON])
        equal(client.send("POST", "/v1/k%22", body, If_Match=headers["ETag"])[0], 200)
        equal(server.call("JSON.GET", 'k"'), text.encode())
    etag = headers["ETag"]
    equal(client.send("GET", "/v1/k%22", If_None_Match=etag)[0], 304)
    for write in (put(If_Match='"old"', Content_Type=JSON), post(If_Match='"old"'), post(If_None_Match="*")):
        equal(write(client, "k%22", "1")[0], 412)
    equal(post("type=json&readonly=true")(client, "k%22", "1")[0], 403)
    equal([client.send("DELETE", "/v1/k%22", If_Match=it)[0] for it in ('"old"', etag)], [412, 200])
    expect(server, ("HSET h f v", 1))
    equal([client.send("GET", path)[0] for path in ("/v1/k%22", "/v1/h")], [404, 409])


@scenario(only_marline=True)
def restricted_users_keep_their_strings_and_lose_no_document(deployment):
    node = deployment.front
    users = {
        "~* +set": 403,
        "~* +@all -@json": 403,
        "%W~* +set": 403,
        "~* +@all -multi": 403,
        "%W~* +@all": 204,
        "~* +@read +@write": 403,
        "~* +@read +@write +@transaction": 204,
        "~* +multi +exec +set +del +json.set": 204,
    }
    for rules, status in users.items():
        expect(node, (f"ACL SETUSER u reset on >secret {rules}", "OK"), (("JSON.SET", "doc", "$", OLD), "OK"))
        client = Client(node, basic("u", "secret"))
        for text in ("created", "replaced"):
            equal([put()(client, "text", text)[0], node.call("GETEX", "text")], [204, text.encode()], rules)
        expect(node, ("HSET hash f v", 1))
        equal([post()(client, "hash", 1)[0], node.call("GETDEL", "hash")], [200, b"1"], rules)
        equal(put("type=JSON")(client, "doc", NEW)[0], status, rules)
        expect(node, ("JSON.GET doc", (NEW if status == 204 else OLD).encode()), ("DEL text", 1))
    expect(node, ("ACL SETUSER u reset on >secret %W~* +set", "OK"))
    equal([post("type=json")(Client(node, basic("u", "secret")), "text", 1)[0], node.call("EXISTS", "text")], [403, 0])


@scenario(only_marline=True)
def the_type_of_a_write_gives_a_user_no_further_permission(deployment):
    node = deployment.front
    expect(node, ("ACL SETUSER u on >secret %W~own:* +set", "OK"), (("JSON.SET", "doc", "$", OLD), "OK"))
    expect(node, ("HSET hash f v", 1), ("SET text old", "OK"))
    client = Client(node, basic("u", "secret"))
    for key in ("doc", "hash", "text", "none"):
        equal(put("type=string")(client, key, "no JSON")[0], 403, key)
        equal(put("type=JSON")(client, key, NEW)[0], 403, key)
    expect(node, ("JSON.GET doc", OLD.encode()), ("HGET hash f", b"v"), ("GET text", b"old"), ("EXISTS none", 0))
    for command in (["TYPE", "own:k"], ["WATCH", "own:k"], ["MULTI"], ["SET", "own:k", "v", "GET"]):
        equal([put(it)(client, "own:k", "1")[0] for it in ("type=JSON", "type=string")], [403, 204])
        contains(client.send("POST", "/v1/commands", json.dumps([command]))[1].decode(), "NOPERM")


@scenario(only_marline=True, quick=True)
def a_write_that_is_denied_its_transaction_changes_nothing(server):
    # A denied EXEC returns EXECABORT.
    for denied, status in (("multi", 403), ("exec", 400)):
        expect(server, (f"ACL SETUSER u on >secret ~* +@all -{denied}", "OK"), ("SET k old", "OK"))
        client = Client(server, basic("u", "secret"))
        statuses = [write(client, "k", "1")[0] for write in (put("type=json"), put(If_Match=True))]
        statuses.append(client.send("DELETE", "/v1/kv/k", If_Match="*")[0])
        equal([statuses, server.call("GET", "k")], [[status] * 3, b"old"], denied)


@scenario(only_marline=True)
def a_full_node_keeps_the_document_and_its_expiry(deployment):
    node, client = deployment.front, Client(deployment.front)
    expect(node, (("JSON.SET", "k", "$", OLD), "OK"), ("EXPIRE k 5000", 1))
    deployment.configure("maxmemory", 1)
    for write in KEEPING:
        status, body, _ = write(client, "k", NEW)
        equal(status, 400, body)
        contains(body.decode(), "memory")
    deployment.configure("maxmemory", 0)
    expect(node, ("JSON.GET k", OLD.encode()), ("PERSIST k", 1))


@scenario(only_marline=True, counts_writes=True, seconds=120)
def concurrent_writers_of_a_document_lose_no_update(deployment):
    node = deployment.front
    expect(node, ('JSON.MSET counter $ {"n":0} shared $ 0', "OK"))

    def count(path, method):
        client, left = Client(node), 25
        while left:
            _, body, headers = client.send("GET", path)
            read = json.loads(body)
            read.get("value", read)["n"] += 1
            status = client.send(method, path, json.dumps(read), If_Match=headers["ETag"], Content_Type=JSON)[0]
            check(status in (200, 204, 412), status)
            left -= status != 412
            equal(put("type=JSON")(client, "shared", left)[0], 204)

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        list(pool.map(count, ["/v1/kv/counter", "/v1/counter"] * 2, ["PUT", "POST"] * 2))
    expect(node, ("JSON.GET counter", b'{"n":100}'), ("JSON.GET shared", b"0"))
