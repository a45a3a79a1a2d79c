import socket


def ask_redis(command):
    """Sends one command, and returns the last line of the reply, or None for a missing value."""
    with socket.create_connection(("queue", 6379)) as connection, connection.makefile("rw", newline="") as stream:
        stream.write(command + "\r\n")
        stream.flush()
        line = stream.readline().strip()
        if line == "$-1":
            return None
        return stream.readline().strip() if line.startswith("$") else line
