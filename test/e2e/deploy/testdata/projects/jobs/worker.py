import http.server
import signal
import sqlite3
import sys

from jobs import ask_redis

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
results = sqlite3.connect("/results/jobs.db", isolation_level=None)
results.execute("CREATE TABLE IF NOT EXISTS done (name text PRIMARY KEY)")


def work_off_queue():
    """Stores each job before it leaves the queue."""
    while name := ask_redis("LINDEX jobs 0"):
        results.execute("INSERT OR IGNORE INTO done VALUES (?)", [name])
        ask_redis("LPOP jobs")


class Status(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write("\n".join(row[0] for row in results.execute("SELECT name FROM done")).encode())


work_off_queue()
server = http.server.HTTPServer(("", 9000), Status)
server.timeout = 0.2
while True:
    server.handle_request()
    work_off_queue()
