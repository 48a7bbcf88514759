"""Inserts rows into whichever server is the primary, and answers the commands of the run.

This program runs in Patroni's environment, which has psycopg2. Its arguments are the ports of the
PostgreSQL servers.
"""

from __future__ import annotations

import hashlib
import itertools
import sys
import threading
import time
from contextlib import closing
from typing import Any

import psycopg2

PAUSE_S = 0.02
PORTS = sys.argv[1:]
acknowledged: list[int] = []
stopping = threading.Event()


def connect(*ports: str, role: str = "any") -> Any:
    connection = psycopg2.connect(
        host=",".join("127.0.0.1" for _ in ports),
        port=",".join(ports),
        user="postgres",
        target_session_attrs=role,
        gssencmode="disable",
    )
    connection.autocommit = True
    return connection


def query(port: str, statement: str) -> list[tuple[Any, ...]]:
    with closing(connect(port)) as connection, connection.cursor() as cursor:
        cursor.execute(statement)
        return list(cursor)


def content(number: int) -> str:
    return hashlib.sha256(str(number).encode()).hexdigest()


def insert() -> None:
    numbers = itertools.count()
    while not stopping.wait(PAUSE_S):
        try:
            with closing(connect(*PORTS, role="read-write")) as connection:
                cursor = connection.cursor()
                cursor.execute("CREATE TABLE IF NOT EXISTS load (id int PRIMARY KEY, content text)")
                while not stopping.wait(PAUSE_S):
                    number = next(numbers)
                    connection.notices.clear()
                    cursor.execute("INSERT INTO load VALUES (%s, %s)", (number, content(number)))
                    # A commit whose wait for the standby was cancelled ends with a warning.
                    if not connection.notices:
                        acknowledged.append(number)
        except psycopg2.Error as error:
            print(time.ctime(), error, file=sys.stderr)
            stopping.wait(0.1)


def answer(command: str, port: str = "", name: str = "") -> object:
    match command:
        case "acknowledged":
            return len(acknowledged)
        case "show":
            try:
                return query(port, f"SHOW {name}")[0][0]
            except psycopg2.OperationalError:
                return ""
        case "started":
            return query(port, "SELECT pg_postmaster_start_time()")[0][0]
        case "stop":
            stopping.set()
            load.join()
            return len(acknowledged)
        case "found":
            rows = {row[0]: row[1] for row in query(port, "SELECT id, content FROM load")}
            return sum(rows.get(number) == content(number) for number in acknowledged)
    raise ValueError(command)


if __name__ == "__main__":
    load = threading.Thread(target=insert, daemon=True)
    load.start()
    for line in sys.stdin:
        print("ok", answer(*line.split()), flush=True)
