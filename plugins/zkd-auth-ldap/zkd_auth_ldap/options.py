"""The plugin's settings, and the checks that involve more than one value."""

from __future__ import annotations

import ipaddress
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import urlsplit

from zkd.plugins.api import Config, Setting, SettingError, read_settings
from zkd_auth_ldap import library
from zkd_auth_ldap.line import Endpoint, tls_context
from zkd_auth_ldap.names import is_domain_name

SETTINGS: Final = (
    Setting("url", "The servers, as ldaps://HOST or ldap://HOST.", "list", required=True),
    Setting(
        "tls",
        "Whether ldap:// uses StartTLS. With auto, it does except on loopback.",
        default="auto",
        choices=("auto", "starttls", "none"),
    ),
    Setting("tls.ca", "The PEM file with the authorities of the servers' certificates.", "file"),
    Setting("user.dn", "The DN or domain name of an account, with {user} for the name."),
    Setting("user.base", "The DN below which accounts are searched."),
    Setting("user.filter", "The filter that finds an account.", default="(uid={user})"),
    Setting("user.attribute", "The attribute with the user's name in ACLs.", default="uid"),
    Setting("service.dn", "The DN or domain name of the account that searches."),
    Setting("service.password", "The password of service.dn.", secret=True),
    Setting("group.base", "The DN below which groups count. Without it, there are no groups."),
    Setting(
        "group.source",
        "How a user's groups are found.",
        default="search",
        choices=("search", "memberOf"),
    ),
    Setting("group.filter", "The filter that finds a user's groups.", default="(member={dn})"),
    Setting("group.attribute", "The attribute with the group's name in ACLs.", default="cn"),
    Setting("timeout", "The time that one server has for one login.", "duration", "2s"),
    Setting("recheck", "The time after which a login is verified again.", "duration", "1m"),
    Setting(
        "recheck.by",
        "Whether a recheck reads the account's state where it can, or always binds.",
        default="state",
        choices=("state", "bind"),
    ),
    Setting("grace", "How long logins outlast an unreachable directory.", "duration", "15m"),
    Setting("cache.size", "The number of credentials that a process remembers.", "int", "10000"),
    Setting(
        "rejected",
        "Whether a wrong password closes the client, or only grants no identity.",
        default="close",
        choices=("close", "ignore"),
    ),
)


@dataclass(frozen=True)
class Options:
    """The validated settings. A text that is not set is empty."""

    endpoints: tuple[Endpoint, ...]
    ca_file: str
    """Also empty if the default was not known yet when the settings were read."""
    user_dn: str
    user_base: str
    user_filter: str
    user_attribute: str
    service_dn: str
    service_password: str = field(repr=False)
    group_base: str
    member_of: bool
    group_filter: str
    group_attribute: str
    timeout_s: float
    auth_timeout_s: float
    recheck_s: float
    reads_state: bool
    grace_s: float
    cache_size: int
    ignore_rejected: bool

    @property
    def user_dn_is_name(self) -> bool:
        return is_domain_name(self.user_dn)

    @property
    def user_dn_base(self) -> str:
        """The part of `user.dn` that all accounts share."""
        return self.user_dn.rpartition("{user}")[2].partition(",")[2]


def read_options(config: Config) -> Options:
    """Return the options in `config`. Raises SettingError."""
    values = read_settings(config, "auth.ldap", SETTINGS)
    auth_timeout_s = _auth_timeout_s(config)
    _check_names(values)
    _check_numbers(values, auth_timeout_s)
    endpoints = tuple(_endpoint(url, values["tls"]) for url in dict.fromkeys(values["url"]))
    is_set = bool(config.get("plugin.auth.ldap.user.attribute"))
    by_domain = is_domain_name(values["user.dn"] or "") and not is_set
    return Options(
        endpoints=endpoints,
        ca_file=_ca_file(values) if any(one.encrypted for one in endpoints) else "",
        user_dn=values["user.dn"] or "",
        user_base=values["user.base"] or "",
        user_filter=values["user.filter"],
        user_attribute="sAMAccountName" if by_domain else values["user.attribute"],
        service_dn=values["service.dn"] or "",
        service_password=values["service.password"] or "",
        group_base=values["group.base"] or "",
        member_of=values["group.source"] == "memberOf",
        group_filter=values["group.filter"],
        group_attribute=values["group.attribute"],
        timeout_s=values["timeout"],
        auth_timeout_s=auth_timeout_s,
        recheck_s=values["recheck"],
        reads_state=bool(values["service.dn"]) and values["recheck.by"] == "state",
        grace_s=values["grace"],
        cache_size=values["cache.size"],
        ignore_rejected=values["rejected"] == "ignore",
    )


def _auth_timeout_s(config: Config) -> float:
    """Return the server's `auth.timeout`, in which a number without a unit means milliseconds."""
    text = config.get("auth.timeout", "").strip() or "5s"
    line = {"plugin.server.timeout": text + "ms" if text[-1].isdigit() else text}
    return float(read_settings(line, "server", [Setting("timeout", "", "duration")])["timeout"])


def _check_names(values: Mapping[str, Any]) -> None:
    if bool(values["user.dn"]) == bool(values["user.base"]):
        mend = "set user.dn to bind directly, or user.base to search for the account"
        raise SettingError("user.dn", "exactly one of user.dn and user.base is required", mend)
    if bool(values["service.dn"]) != bool(values["service.password"]):
        problem = "service.dn and service.password require each other"
        raise SettingError("service.dn", problem, "set both, or neither")
    for name in ("user.dn", "user.base", "service.dn", "group.base"):
        text, binds = values[name], name.endswith(".dn")
        if not text or (binds and is_domain_name(text)):
            continue
        if not library.is_dn(text.replace("{user}", "x")):
            mend = "write it like ou=people,dc=example,dc=org"
            mend += r", or for Active Directory like NAME@example.org or EXAMPLE\\NAME" * binds
            raise SettingError(name, f"{text!r} is not a DN", mend)
    if values["user.dn"] and "{user}" not in values["user.dn"]:
        mend = "write it like uid={user},ou=people,dc=example,dc=org"
        raise SettingError("user.dn", "the DN does not contain {user}", mend)
    for name, marks in (("user.filter", ["{user}"]), ("group.filter", ["{dn}", "{user}"])):
        text = values[name]
        if not any(mark in text for mark in marks):
            problem = f"the filter does not contain {' or '.join(marks)}"
            raise SettingError(name, problem, f"compare an attribute with {marks[0]}")
        if text[0] + text[-1] != "()" or text.count("(") != text.count(")"):
            mend = "enclose the filter in parentheses, and close each one"
            raise SettingError(name, f"{text!r} is not a filter", mend)
    for name in ("user.attribute", "group.attribute"):
        if not (values[name].isascii() and values[name].replace("-", "").isalnum()):
            raise SettingError(name, f"{values[name]!r} is not an attribute", "specify one name")


def _check_numbers(values: Mapping[str, Any], auth_timeout_s: float) -> None:
    if not 0 < values["timeout"] < auth_timeout_s:
        problem = f"the time must be above 0 and below auth.timeout ({auth_timeout_s:g}s)"
        raise SettingError("timeout", problem, "change it, or raise auth.timeout")
    if values["recheck"] < 1:
        raise SettingError("recheck", "the time is too short", "specify at least 1s")
    if values["cache.size"] < 1:
        raise SettingError("cache.size", "the number is too small", "specify at least 1")


def _endpoint(url: str, tls: str) -> Endpoint:
    mend = "write ldaps://HOST[:PORT] or ldap://HOST[:PORT], with commas between servers"
    if "@" in url:
        raise SettingError("url", "a URL must not contain credentials", mend)
    try:
        parts = urlsplit(url)
        valid = parts.scheme in ("ldap", "ldaps") and parts.port != 0 and len(url.split()) == 1
    except ValueError:
        valid = False
    if not valid or not parts.hostname or parts.path.strip("/") or parts.query or parts.fragment:
        raise SettingError("url", f"{url!r} is not the URL of an LDAP server", mend)
    wanted = tls == "starttls" or (tls == "auto" and not _is_loopback(parts.hostname))
    return Endpoint(f"{parts.scheme}://{parts.netloc}", wanted and parts.scheme == "ldap")


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def default_ca_file() -> str:
    """Return the file in ldap.conf, or else the system's file. libldap must be ready."""
    import ldap

    path = ldap.get_option(ldap.OPT_X_TLS_CACERTFILE) or ssl.get_default_verify_paths().cafile
    return str(path or "")


def _ca_file(values: Mapping[str, Any]) -> str:
    """Return `tls.ca`, or else the default if it is known."""
    if not values["tls.ca"] and not library.is_ready(0):
        return ""
    mend = "specify a PEM file with the certificate of the directory's authority"
    path = values["tls.ca"] or default_ca_file()
    if not path:
        raise SettingError("tls.ca", "this machine has no default authorities", mend)
    try:
        tls_context(str(path))
    except OSError, ValueError:
        raise SettingError("tls.ca", f"{path} contains no readable certificate", mend) from None
    return str(path)
