"""The variables of the ZooKeeper images that have no effect in zkd.

If such a variable requests authentication, TLS or an ensemble, the server does not start, because
it would be unprotected or serve a separate tree. The words in the variable's name decide, so the
rule also covers variables that an image adds later.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from zkd.base.errors import OperatorError
from zkd.base.sasl.java_properties import PROPERTY
from zkd.config.reader import is_dynamic
from zkd.ops.container import variables

_PREFIXES = ("ZOO_", "ZOOKEEPER_")
_OTHER_FLAGS = ("KAFKA_OPTS", "EXTRA_ARGS", "JAVA_OPTS", "JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS")
_ANONYMOUS = "ALLOW_ANONYMOUS_LOGIN"
_OFF = ("false", "no", "0")
_ON = ("true", "yes", "1")
_ONE_SERVER = re.compile(r"[\w.-]+:[0-9]+:[0-9]+")

_INTO = "into ZOO_CFG_EXTRA or a mounted zoo.cfg"
_LOGINS = f"put the keys of docs/sasl.md {_INTO}"
_MEMBERS = "specify the members with ZOO_SERVERS and ZOO_MY_ID (docs/install.md)"
_REQUESTS = {
    "TLS|SSL|SECURE|X509|CERT|KEY.?STORE|TRUST.?STORE": f"put the keys of docs/tls.md {_INTO}",
    "AUTH|SASL|JAAS|KERBEROS|LOGIN|PASSWORD|SUPER": _LOGINS,
    "SERVERS|SERVER.[0-9]|PEERS|ENSEMBLE|GROUPS|WEIGHTS|DYNAMIC.?CONFIG|ID_FILE": _MEMBERS,
}
"""The words of a request, and how zkd is asked for the same."""

_DETAIL = re.compile(
    r"ZOO_(TLS_(?!.*ENABLE)\w+|(CLIENT|SERVER|QUORUM_[A-Z]+)_(USER|PASSWORD)S?(_FILE)?)"
)
"""Bitnami's image reads these variables only if a switch of `variables.PROTECTIONS` is on."""
_LINK = re.compile(r".*_(SERVICE_(HOST|PORT\w*)|PORT_[0-9]+_(TCP|UDP)\w*)")
"""Kubernetes sets these variables for each service, also for a service named zookeeper."""


def names(environ: Mapping[str, str], *, mounted: bool) -> list[str]:
    """The variables that are set for ZooKeeper and have no effect."""
    flags = (name for name in _OTHER_FLAGS if any(variables.flags(environ, (name,))))
    return sorted([*_unread(environ, mounted=mounted), *flags])


def refuse_requests(environ: Mapping[str, str], settings: Mapping[str, str]) -> None:
    """Raise OperatorError if a variable asks for a login, TLS or members, and zkd never reads it.

    A variable that a mounted zoo.cfg makes ineffective is not refused: the images ignore it too.
    Neither is a request that `settings`, the server's configuration, fulfils.
    """
    asked = [(name, name, "") for name in variables.PROTECTIONS if variables.is_on(environ, name)]
    for name in _unread(environ, mounted=False):
        text = variables.value_of(environ, name)
        if text.lower() not in _OFF and not _DETAIL.fullmatch(name):
            asked.append((name, name, text))
    for flag in variables.flags(environ, _OTHER_FLAGS):
        is_harmless = "jmxremote" in flag.name or flag.name.startswith(PROPERTY)  # zkd has no JMX
        if flag.text.lower() not in _OFF and not is_harmless:
            asked.append((flag.where, flag.name, flag.text))
    if variables.value_of(environ, _ANONYMOUS).lower() in _OFF:
        asked.append((_ANONYMOUS, _ANONYMOUS, ""))
    for variable, name, text in asked:
        for words, mend in _REQUESTS.items():
            if re.search(words, name, re.IGNORECASE):
                if _is_fulfilled(words, name, text, settings):
                    break
                lost = (
                    "the other members" if mend is _MEMBERS else ("the protection that it requests")
                )
                what = f"zkd does not support this variable, and will not start without {lost}"
                raise OperatorError(what, variable, f"{mend}, and remove the variable")


def _is_fulfilled(words: str, name: str, text: str, settings: Mapping[str, str]) -> bool:
    """Whether the server has members or needs none, or a key of that kind has the same value."""
    if _REQUESTS[words] is _MEMBERS:
        is_alone = name.endswith("SERVERS") and _ONE_SERVER.fullmatch(text) is not None
        return is_alone or any(is_dynamic(key) or key == "dynamicConfigFile" for key in settings)
    same = (key for key, value in settings.items() if value == text)
    return text.lower() not in ("", *_ON) and any(re.search(words, key, re.I) for key in same)


def _unread(environ: Mapping[str, str], *, mounted: bool) -> Iterator[str]:
    by_name = (one.where for one in variables.keys_by_name(environ))
    read = variables.ALWAYS if mounted else variables.KNOWN.union(by_name)
    for name in sorted(environ.keys() - read):
        text = variables.value_of(environ, name)
        is_link = _LINK.fullmatch(name) or text.startswith("tcp://")
        if name.startswith(_PREFIXES) and text and not is_link:
            yield name
