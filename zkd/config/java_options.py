"""Which Java properties and zoo.cfg lines Apache ZooKeeper reads. Pure.

zkd accepts more spellings of a key than Apache ZooKeeper does, so an option that was dormant for
years could take effect after a migration. The facts are those of releases 3.8.6 and 3.9.5:
`QuorumPeerConfig.parseProperties`, and the property names in the rest of the server's source.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from fnmatch import fnmatchcase

from zkd.config import keys
from zkd.config.keys import PREFIX
from zkd.config.reader import GivenKey, is_dynamic
from zkd.config.words import NUMBER_WORDS

_ONLY_IN_FILE = (
    "autopurge.*", "clientPort*", "connectToLearnerMasterLimit", "dataDir", "dataLogDir",
    "dynamicConfigFile", "electionAlg", "initLimit", "jvm.pause.*", "localSessions*",
    "maxClientCnxns", "maxSessionTimeout", "metricsProvider.*", "minSessionTimeout",
    "observerMasterPort", "oraclePath", "peerType", "portUnification", "quorum.auth.*",
    "quorum.cnxn.threads.size", "quorumListenOnAllIPs", "reconfigEnabled", "secureClientPort*",
    "sslQuorum*", "standaloneEnabled", "syncEnabled", "syncLimit", "tickTime",
)  # fmt: skip
"""The keys that Apache ZooKeeper parses itself, and for which it has no property."""
_WITHOUT_PREFIX = (
    "follower.nodelay", "jute.maxbuffer", "leader.nodelay", "readonlymode.enabled",
    "znode.container.*", "java.*", "javax.*", "sun.*", "com.sun.*", "log4j.*", "logback.*",
)  # fmt: skip
"""The properties that zoo.cfg cannot set, including those of the JVM and the logging libraries."""
_WITH_OPTIONAL_PREFIX = "fsync.warningthresholdms"
_ALIAS_THAT_IS_READ = "observer.syncEnabled"
"""The other aliases are only headings in Apache ZooKeeper's manual."""
_NEVER_READ = (
    "*JVMFLAGS", "JMX*", "ZK_*", "hostProvider.*", "shuffleDnsResponse", "ssl.x509.*",
    "metricsProvider.httpsPort", "metricsProvider.ssl.*",
)  # fmt: skip
"""Variables of the scripts, and keys that releases 3.8 and 3.9 do not have."""
_MERGE_IDENTITIES = ("kerberos.remove*", "security.auth_to_local")


def read_by_apache(name: str) -> bool:
    """Whether Apache ZooKeeper, or its JVM, reads the system property of exactly this name."""
    bare = name.removeprefix(PREFIX)
    if not _is_apache_key(bare) or _matches(bare, _ONLY_IN_FILE):
        return False
    return bare == _WITH_OPTIONAL_PREFIX or _matches(bare, _WITHOUT_PREFIX) == (name == bare)


def read_in_zoo_cfg(name: str) -> bool:
    """Whether Apache ZooKeeper acts on a zoo.cfg line of exactly this name. It turns every line
    that it does not parse itself into the property `zookeeper.NAME`."""
    is_parsed = _is_apache_key(name) and _matches(name, _ONLY_IN_FILE)
    return is_parsed or is_dynamic(name) or read_by_apache(PREFIX + name)


def stays_dormant(option: GivenKey, options: Sequence[GivenKey], written: Collection[str]) -> bool:
    """Whether zkd ignores a Java option. It does if Apache ZooKeeper ignores the option, and the
    option would weaken a protection or override one of `options` that Apache ZooKeeper reads.

    `written` has the names of the keys in zoo.cfg."""
    key = keys.find(option.name.removeprefix(PREFIX))
    if key is None or read_by_apache(option.name):
        return False
    in_effect = {_setting(other.name) for other in options if read_by_apache(other.name)}
    if _setting(option.name) in in_effect:
        return True
    if key.name == "clientPort":
        return "secureClientPort" in written
    if key.name == "4lw.commands.whitelist":
        return not NUMBER_WORDS.issuperset(option.text.replace(",", " ").split())
    return _matches(key.name, _MERGE_IDENTITIES) or keys.takes_protection_away(key, option.text)


def _setting(name: str) -> str:
    """Return the one name for all spellings of an option."""
    bare = name.removeprefix(PREFIX)
    key = keys.find(bare)
    return bare.removeprefix(PREFIX) if key is None or key.is_pattern else key.name


def _is_apache_key(name: str) -> bool:
    key = keys.find(name)
    if key is None or key.own or name.startswith(PREFIX) or _matches(name, _NEVER_READ):
        return False
    return name not in key.aliases or name == _ALIAS_THAT_IS_READ


def _matches(name: str, patterns: Sequence[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)
