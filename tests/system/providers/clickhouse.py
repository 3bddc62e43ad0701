"""Serves the embedded ClickHouse as its HTTP interface does, and prints the port."""

import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, urlsplit

from chdb.session import Session

session = Session(sys.argv[1])


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        settings = dict(parse_qsl(urlsplit(self.path).query))
        query = settings.pop("query", "")
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        try:
            for name, value in settings.items():
                session.query(f"SET {name} = '{value}'")
            status, text = 200, session.query(f"{query}\n{body}", "TabSeparatedRaw").bytes()
        except Exception as error:
            status, text = 500, str(error).encode()
        self.send_response(status)
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_):
        pass


server = HTTPServer(("127.0.0.1", 0), Handler)
print(server.server_port, flush=True)
server.serve_forever()
