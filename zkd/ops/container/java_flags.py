"""The -D options that zkServer.sh and zkCli.sh get from the environment."""

from __future__ import annotations

import os
import re

from zkd.base.errors import OperatorError
from zkd.ops.container import variables

_OF_EVERY_JVM = ("JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS")


def read_flags(variable: str) -> dict[str, str]:
    """Return the -D options that a JVM would get from `variable` and JVMFLAGS, without the prefix
    `zookeeper.`. Java's krb5.conf becomes the krb5.conf of this process. Raises OperatorError."""
    words = [(word, name) for name in _OF_EVERY_JVM for word in _unquoted(name)]
    for name in (variable, "JVMFLAGS"):
        words += [(word, name) for word in variables.value_of(os.environ, name).split()]
    for word, name in words:
        if word.startswith("@"):
            raise OperatorError("zkd reads no file of Java options", name, "list the options here")
    flags = variables.flags_in(words)
    found = {name: flag.text for name, flag in variables.merged(flags).items()}
    if krb5_conf := found.pop("java.security.krb5.conf", ""):
        os.environ["KRB5_CONFIG"] = krb5_conf
    return found


def _unquoted(name: str) -> list[str]:
    """The JVM splits its own variables by their quotes, and knows no escapes."""
    words = re.findall(r"""(?:"[^"]*"|'[^']*'|\S)+""", os.environ.get(name, ""))
    return [re.sub(r"""(["'])(.*?)\1""", r"\2", word) for word in words]
