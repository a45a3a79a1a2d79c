"""Sniffs all interfaces for 15 s and prints the UDP ports seen. Exits with 1 if a packet holds a plaintext request."""
import socket
import time

ALL = 3  # ETH_P_ALL
s = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.ntohs(ALL))
s.settimeout(1)
ports, end = set(), time.monotonic() + 15
while time.monotonic() < end:
    try:
        p = s.recv(65535)
    except TimeoutError:
        continue
    if b"in-the-clear" in p:
        raise SystemExit("in the clear")
    if p[12:14] == b"\x08\x00" and p[23] == socket.IPPROTO_UDP:
        ports.add(int.from_bytes(p[36:38], "big"))
print(sorted(ports))
