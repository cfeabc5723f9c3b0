"""A proxy that keeps its address after a failover, and can lose the replies to commits."""

import select
import socket
import socketserver
import threading
from contextlib import contextmanager, suppress

from psycopg.conninfo import conninfo_to_dict, make_conninfo

READY_WITHOUT_TRANSACTION = b"Z\0\0\0\5I"


@contextmanager
def relay_to(target):
    """Start a relay. Each of its connections leads to the URL that `target` returns then."""
    with Relay(target) as relay:
        threading.Thread(target=relay.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield relay
        finally:
            relay.shutdown()


class Relay(socketserver.ThreadingTCPServer):
    """`loses_reply` gets the requests of each ended transaction, and can break its connection."""

    daemon_threads = True
    request_queue_size = 100

    def __init__(self, target):
        super().__init__(("127.0.0.1", 0), None)
        self._target = target
        host, port = self.server_address
        self.url = make_conninfo(target(), host=host, port=port, sslmode="disable")
        self.loses_reply = lambda requests: False
        self.lost_replies = 0

    def lose_one_reply(self, text):
        """Lose the reply to the first transaction that contains this text."""
        self.loses_reply = lambda requests: text in requests and not self.lost_replies

    def finish_request(self, client, address):
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        with suppress(OSError), self._connect() as server:  # either side may be killed
            requests = bytearray()
            while True:
                (source, *_), _, _ = select.select([server, client], [], [])
                if not (data := source.recv(1 << 20)):
                    return
                if source is client:
                    requests += data
                    server.sendall(data)
                    continue
                if data.endswith(READY_WITHOUT_TRANSACTION):
                    if self.loses_reply(requests):
                        self.lost_replies += 1
                        return
                    requests.clear()
                client.sendall(data)

    @contextmanager
    def _connect(self):
        target = conninfo_to_dict(self._target())
        host, port = target["host"], int(target.get("port", 5432))
        is_folder = host.startswith("/")
        with socket.socket(socket.AF_UNIX if is_folder else socket.AF_INET) as server:
            server.connect(f"{host}/.s.PGSQL.{port}" if is_folder else (host, port))
            yield server
