"""Lets Superset connect, list the tables, and compute a chart with a time filter; prints the results.

Arguments: the ports of the servers. The results of each are between the lines BEGIN and END.
"""

import json
import os
import pathlib
import sys

HOME = pathlib.Path.cwd()
(HOME / "settings.py").write_text(f"SECRET_KEY = {os.urandom(32).hex()!r}\nWTF_CSRF_ENABLED = False\n")
os.environ.update(SUPERSET_HOME=str(HOME), SUPERSET_CONFIG_PATH=str(HOME / "settings.py"))


def start():
    """The application with an administrator."""
    from superset import appbuilder, db, security_manager
    from superset.app import create_app

    app = create_app()
    with app.app_context():
        from flask_appbuilder import Model

        Model.metadata.create_all(db.engine)
        appbuilder.add_permissions(update_perms=True)
        security_manager.sync_role_definitions()
        security_manager.add_user("admin", "-", "-", "admin@example.org", security_manager.find_role("Admin"), "admin")
        db.session.commit()
    return app


def call(path, body=None):
    response = client.open(f"/api/v1/{path}", method="POST" if body else "GET", json=body)
    assert response.status_code < 300, f"{path}: {response.text}"
    return response.json


def show(port):
    address = {"database_name": f"shop{port}", "sqlalchemy_uri": f"postgresql://default@127.0.0.1:{port}/0"}
    call("database/test_connection/", address)
    database = call("database/", address)["id"]
    tables = call(f"database/{database}/tables/?q=(schema_name:public)")["result"]
    print([(it["value"], it["type"]) for it in tables if it["value"] in ("orders", "items", "paid")])
    print(call(f"database/{database}/table_metadata/?name=orders&schema=public")["columns"])
    dataset = call("dataset/", {"database": database, "schema": "public", "table_name": "orders"})["id"]
    query = {
        "columns": [
            {"columnType": "BASE_AXIS", "sqlExpression": "placed", "label": "placed", "timeGrain": "P1M"},
            "status",
        ],
        "metrics": ["count", {"expressionType": "SIMPLE", "aggregate": "SUM", "column": {"column_name": "total"}}],
        "filters": [{"col": it, "op": "TEMPORAL_RANGE", "val": "2026-03-01 : 2026-08-01"} for it in ("placed", "day")],
        "series_columns": ["status"],
        "series_limit": 10,
    }
    [chart] = call("chart/data", {"datasource": {"id": dataset, "type": "table"}, "queries": [query]})["result"]
    assert chart["data"], chart
    print(sorted(json.dumps(it) for it in chart["data"]))
    sql = "SELECT status, count(*) AS n FROM orders GROUP BY 1 ORDER BY 1"
    print(call("sqllab/execute/", {"database_id": database, "schema": "public", "sql": sql})["data"])


client = start().test_client()
client.post("/login/", data={"username": "admin", "password": "admin"})
for port in sys.argv[1:]:
    print("BEGIN")
    show(port)
    print("END")
