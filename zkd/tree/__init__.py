"""The tree of znodes and its rules, without I/O.

A request becomes a transaction:
    prepare.py       `Preparer`: one request, checked and encoded; multi.py parses a multi
    operations.py    the checks of each operation; rewrite.py for the writes of a restore
    clickhouse/      ClickHouse Keeper's writes, as ordinary parts of a multi
    room.py          how far the tree may grow on the members' volumes
    dry_run.py       the same checks without a change, for `why`
    screen.py, default_acls.py    what happens to a request before it reaches the leader
A transaction changes the tree:
    state.py         `TreeState`: the changes, for prepared and for replayed transactions
    nodes.py         the nodes in memory, above the tree on disk (base.py)
    lookups.py       the paths that a request or a transaction will look up
    quota.py, tenant_usage.py     the usage of subtrees; tenants.py has the tenants' settings
    effects.py       the changes as storage and front-ends receive them
    watches.py       the watches that effects trigger
    containers.py    the containers and TTL nodes that are due for deletion
origin.py tells the trees of different ensembles apart.
Values: paths.py, stat.py, acl.py, acl_change.py, ephemeral.py, digest.py, errors.py, settings.py.
"""
