"""Runs a command that sends "in-the-clear", and prints whether any interface saw that, and the UDP ports in use."""
import socket
import subprocess
import sys

ALL = 3  # ETH_P_ALL
s = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.ntohs(ALL))
command = subprocess.Popen(sys.argv[1:], stdout=subprocess.DEVNULL)
ports, readable = set(), False
while True:
    ended = command.poll() is not None
    s.settimeout(0 if ended else 1)
    try:
        p = s.recv(65535)
    except (TimeoutError, BlockingIOError):
        if ended:
            break
        continue
    readable |= b"in-the-clear" in p
    if p[12:14] == b"\x08\x00" and p[23] == socket.IPPROTO_UDP:
        ports.add(int.from_bytes(p[36:38], "big"))

if command.returncode:
    sys.exit(command.returncode)
print("readable" if readable else "sealed", sorted(ports))
