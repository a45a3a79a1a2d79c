"""Adds the number in the path of a POST to SQLite. With the argument "list", checks the database and prints its rows."""
import http.server
import sqlite3
import sys

db = sqlite3.connect("/data/app.db", isolation_level=None)

if sys.argv[1:] == ["list"]:
    assert db.execute("pragma journal_mode").fetchall() == [("wal",)]
    assert db.execute("pragma integrity_check").fetchall() == [("ok",)]
    print(*(n for n, in db.execute("select n from notes")))
    sys.exit()

db.executescript("""
    pragma journal_mode = wal;
    pragma wal_autocheckpoint = 50;
    create table if not exists notes (n integer unique);
""")


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        db.execute("insert into notes values (?)", [int(self.path[1:])])
        self.send_response_only(204)
        self.end_headers()


http.server.HTTPServer(("", 8000), Handler).serve_forever()
