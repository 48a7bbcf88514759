"""The settings `plugin.auth.oidc.*`."""

from __future__ import annotations

import os
import ssl
from dataclasses import dataclass, field
from pathlib import Path

from zkd.plugins import support
from zkd.plugins.api import Config, Setting, SettingError, read_settings
from zkd_auth_oidc.web import is_safe_url

SETTINGS = (
    Setting("issuer", "URL of the provider, exactly as in the claim iss.", required=True),
    Setting("audience", "A token's claim aud must contain one of these.", "list", required=True),
    Setting("userClaim", "Claim that names the user.", default="sub"),
    Setting("groupsClaim", "Claim that lists the groups, such as realm_access.roles."),
    Setting("keys", "URL or file of the provider's key set, in place of discovery."),
    Setting("keysTokenFile", "File with a bearer token for the URL in keys.", "file", secret=True),
    Setting("caFile", "PEM file of the authorities to trust in place of the system's.", "file"),
    Setting("timeout", "Time limit for an answer of the provider.", "duration", "3s"),
    Setting("refresh", "Interval of fetching the keys and checking logins.", "duration", "30s"),
    Setting("fetchPause", "Least time between two fetches for unknown keys.", "duration", "2s"),
    Setting("leeway", "How long before its claim nbf a token is accepted.", "duration", "30s"),
    Setting("clientId", "The console's client at the provider. Enables the sign-in by redirect."),
    Setting("clientSecret", "Secret of the console's client, if it has one.", secret=True),
    Setting("scopes", "Scopes that the console asks for besides openid.", "list", "profile"),
    Setting("label", "Text of the console's button.", default="Sign in with OpenID Connect"),
)


@dataclass(frozen=True, slots=True)
class Options:
    """The checked settings."""

    issuer: str
    audiences: tuple[str, ...]
    user_claim: str
    groups_claim: str | None
    keys: str | Path | None
    """The URL or file of the key set, or None if the discovery document names it."""
    keys_token_file: Path | None
    tls: ssl.SSLContext
    timeout_s: float
    refresh_s: float
    fetch_pause_s: float
    leeway_s: float
    client_id: str | None
    client_secret: str | None = field(repr=False)
    scopes: tuple[str, ...]
    label: str


def read_options(config: Config) -> Options:
    """Read the settings and their files. Raises SettingError."""
    values = read_settings(config, "auth.oidc", SETTINGS)
    issuer, keys = values["issuer"], _keys(values["keys"])
    if values["keysTokenFile"] and not isinstance(keys, str):
        raise SettingError("keysTokenFile", "needs a URL in keys", "set keys, or remove the line")
    discovers = keys is None or values["clientId"]
    if discovers and (not is_safe_url(issuer) or "?" in issuer):
        raise SettingError(
            "issuer", "must be an https URL, or an http URL on loopback, without user and query"
        )
    if "/.well-known/" in issuer:
        raise SettingError("issuer", "must be the claim iss: remove /.well-known/ and the rest")
    for name in ("timeout", "refresh", "fetchPause"):
        if not 0.1 <= values[name] <= 86400:
            raise SettingError(name, "must be between 100ms and 24h")
    if values["clientSecret"] and not values["clientId"]:
        raise SettingError("clientId", "must be set if clientSecret is set")
    try:
        tls = _tls(values["caFile"])
    except (OSError, ValueError) as error:
        raise SettingError("caFile", f"must be a file of PEM certificates: {error}") from None
    return Options(
        issuer=issuer,
        audiences=values["audience"],
        user_claim=values["userClaim"],
        groups_claim=values["groupsClaim"],
        keys=keys,
        keys_token_file=values["keysTokenFile"],
        tls=tls,
        timeout_s=values["timeout"],
        refresh_s=values["refresh"],
        fetch_pause_s=values["fetchPause"],
        leeway_s=values["leeway"],
        client_id=values["clientId"],
        client_secret=values["clientSecret"],
        scopes=values["scopes"] or (),
        label=values["label"],
    )


def _keys(text: str | None) -> str | Path | None:
    if not text or is_safe_url(text):
        return text or None
    if "://" in text or not os.path.isfile(text):  # noqa: PTH113  it raises no error
        raise SettingError("keys", "must be an https URL, an http URL on loopback, or a file")
    return Path(text).absolute()


def _tls(ca_file: Path | None) -> ssl.SSLContext:
    """Return a context in which every trusted certificate is a trust anchor, as in zkd's stores."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    support.require_forward_secrecy(context)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if ca_file is None:
        context.load_default_certs()
    elif b"\0" in (data := ca_file.read_bytes()):  # PEM is ASCII, so UTF-16 only adds zeros
        context.load_verify_locations(cadata=data.replace(b"\0", b"").decode("ascii", "ignore"))
    else:
        context.load_verify_locations(ca_file)
    if ca_file is not None:
        support.refuse_revoked(context, data.replace(b"\0", b""))
    return context
