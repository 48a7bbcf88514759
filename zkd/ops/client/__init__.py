"""A client for any ZooKeeper server: addresses, TLS, authentication, sessions and commands.

`Target` (target.py) decides which server a command means. `Client` (session.py) is the client of
all commands: connection.py does its I/O, and requests.py and login.py make its frames. load.py, the
generator of `zkd bench`, drives many connections from one event loop instead. words.py sends
four-letter commands.
"""
