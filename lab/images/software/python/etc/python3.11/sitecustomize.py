# psycopg looks for libpq in ldconfig's cache, which only the packages' scripts would have made.
import ctypes.util

ctypes.util.find_library = {"c": "libc.so.6", "pq": "libpq.so.5"}.get
