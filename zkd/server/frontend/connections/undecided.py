"""Connections for which an auth plugin has not answered `on_connect` in time.

Such a connection has the identity `undecided:SCHEME`, and is served. Where an ACL would refuse it,
it gets OPERATIONTIMEOUT (zkd/tree/acl.py). The plugin is asked again at the front-end's ticks.
"""

from __future__ import annotations

from typing import Final

from zkd.plugins.auth import OFF_S
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.shared import Shared
from zkd.tree.acl import UNDECIDED, undecided_schemes

ASKED_MAX: Final = 100
"""The most connections for which the plugins are asked at one tick."""


def admit(shared: Shared, client: Client) -> bool:
    """Whether a new connection can be served. It cannot if an undecided scheme might assign it to a
    tenant, because it would evade the tenant's limits."""
    schemes = undecided_schemes(client.identities)
    if not schemes:
        return True
    if any(scheme in schemes for one in shared.config.tenants for scheme, _ in one.identities):
        return False
    shared.undecided[client] = 0.0
    return True


def ask_again(shared: Shared, now: float) -> None:
    """Complete the identities of the connections that are due. A connection for which a plugin is
    late again waits OFF_S, so that one connection cannot keep the plugin off."""
    if not shared.auth.asks_on_connect():
        return
    due = [one for one, at in shared.undecided.items() if at <= now and one.state == states.OPEN]
    for client in due[:ASKED_MAX]:
        found = shared.auth.on_connect(client.origin)
        if undecided_schemes(found):
            shared.undecided[client] = now + OFF_S
            return
        del shared.undecided[client]
        lasting = shared.logins.lasting(client)
        others = [one for one in lasting if one[0] != UNDECIDED and one not in found]
        shared.logins.set_lasting(client, (*found, *others))
