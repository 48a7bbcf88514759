"""Run the statements on the standard input in an embedded ClickHouse, one on each line.

The arguments are the directory with chDB and the configuration file. An answer is `ok` with the
rows as JSON, or `failed` with the error.
"""

import contextlib
import json
import sys
from importlib.util import module_from_spec, spec_from_file_location


def main(packages: str, configuration: str) -> None:
    # `import chdb` would start and shut down an engine, after which the process refuses S3Queue.
    with contextlib.chdir(f"{packages}/chdb"):
        engine = module_from_spec(spec_from_file_location("_chdb", "./_chdb.abi3.so"))
    connection = engine.connect(f"data?config-file={configuration}")
    for statement in sys.stdin:
        try:
            rows = connection.query(statement, "TSV").bytes().decode().splitlines()
        except RuntimeError as error:
            print("failed", json.dumps(str(error)), flush=True)
        else:
            print("ok", json.dumps(rows), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
