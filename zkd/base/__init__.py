"""The lowest layer, which all other packages use.

    bus/       the messages between the processes of a server
    jute/      the encodings of the client, quorum and election protocols
    sasl/      SASL mechanisms and credentials
    system/    files, sockets, users and other services of the operating system

The modules beside them hold the bounds on memory, errors, fail points, system calls, and small
functions on text, bytes and numbers.
"""
