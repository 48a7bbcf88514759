"""`zkd cp`: copy a znode, or a subtree, to another path of the same ensemble."""

from __future__ import annotations

import click

from zkd.base.errors import OperatorError
from zkd.cli.files import bar
from zkd.cli.subtree.access import as_a_client, checked, connected
from zkd.cli.subtree.transfer import EPHEMERALS, require_parent, tell_counts, tell_refused
from zkd.client.access import Access


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("source")
@click.argument("destination")
@as_a_client
@click.option("-r", "--recursive", is_flag=True, help="Copy all below SOURCE, too.")
@EPHEMERALS
@click.option("--json", "as_json", is_flag=True, help="Print the numbers as a JSON object.")
def cp(
    source: str,
    destination: str,
    recursive: bool,
    ephemerals: str,
    as_json: bool,
    access: Access,
) -> None:
    """Copy the znode SOURCE to DESTINATION, which must not exist.

    Data and ACLs are copied; versions and times begin again. Clients see the znodes appear one
    batch after the other.
    """
    from zkd.client.subtree.reading import subtree
    from zkd.client.subtree.writing import Writer

    source, destination = checked(source), checked(destination)
    if f"{destination}/".startswith("/" if source == "/" else f"{source}/"):
        raise OperatorError(
            "the destination is in the subtree that is copied", destination, "choose another path"
        )
    refused: list[str] = []
    with connected(access) as client, bar(as_json) as progress:
        if client.exists(destination) is not None:
            mend = f"choose another path, or delete it: zkd shell deleteall {destination}"
            raise OperatorError("the destination exists already", destination, mend)
        stat = client.get(source)[1]
        if stat.numChildren and not recursive:
            raise OperatorError("the znode has children", source, "copy them, too, with -r")
        require_parent(client, destination)
        total = client.descendants_count(source) + 1 if stat.numChildren else 1
        writer = Writer(client, destination, ephemerals=ephemerals != "skip")
        znodes = (found.relative_to(source) for found in subtree(client, source, refused))
        writer.write(znodes, lambda done: progress("znodes", done, total))
    tell_counts(writer, as_json=as_json)
    tell_refused(refused)
