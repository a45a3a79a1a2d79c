"""An SCTP server that tells each client its address, for a minute; or a client of the named hosts, one after the other."""
import socket
import sys

SCTP = 132  # IPPROTO_SCTP
PORT = 9000


def new():
    s = socket.socket(socket.AF_INET, socket.SOCK_STREAM, SCTP)
    s.settimeout(60)
    return s


if sys.argv[1] == "serve":
    server = new()
    server.bind(("", PORT))
    server.listen()
    try:
        while True:
            c, (address, _) = server.accept()
            c.sendall(address.encode())
            c.close()
    except TimeoutError:
        pass
else:
    seen = []
    for host in sys.argv[1:]:
        c = new()
        c.connect((host, PORT))
        seen.append(c.recv(100).decode())
        c.close()
    print(*seen)
