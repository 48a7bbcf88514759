"""Keys of TLS and of authentication."""

# ruff: noqa: RUF009  (setting() gives a dataclass field; it is no mutable default)

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from zkd.config.key import Java, KeyAction, group, pattern, setting
from zkd.config.kinds import FLAG, INT, MS, OPTIONAL_PATH, SECRET, TEXT, WORDS, choice

_STORE = choice("", "JKS", "PEM", "PKCS12", "BCFKS", aliases={"p12": "PKCS12"})
_STORE_NOTE = "The format is detected from the content, regardless of this key. BCFKS is rejected."


@dataclass(frozen=True, init=False, repr=False, eq=False)
class StoreSettings:
    """Where a key store and a trust store lie. An empty type: by the file's content."""

    key_store_location: Path | None = setting(
        "keyStore.location",
        OPTIONAL_PATH,
        None,
        "File with this server's private key and certificates.",
        reloadable=True,
    )
    key_store_password: str = setting(
        "keyStore.password",
        SECRET,
        "",
        "Password of the key store.",
        secret=True,
    )
    key_store_password_path: Path | None = setting(
        "keyStore.passwordPath", OPTIONAL_PATH, None, "File with the password of the key store."
    )
    key_store_type: str = setting(
        "keyStore.type",
        _STORE,
        "",
        "Format of the key store.",
        default_text="detected",
        note=_STORE_NOTE,
        java=Java.USE,
    )
    trust_store_location: Path | None = setting(
        "trustStore.location",
        OPTIONAL_PATH,
        None,
        "File with the trusted certificates.",
        reloadable=True,
    )
    trust_store_password: str = setting(
        "trustStore.password",
        SECRET,
        "",
        "Password of the trust store.",
        secret=True,
    )
    trust_store_password_path: Path | None = setting(
        "trustStore.passwordPath", OPTIONAL_PATH, None, "File with the password of the trust store."
    )
    trust_store_type: str = setting(
        "trustStore.type",
        _STORE,
        "",
        "Format of the trust store.",
        default_text="detected",
        note=_STORE_NOTE,
        java=Java.USE,
    )
    enabled_protocols: tuple[str, ...] = setting(
        "enabledProtocols",
        WORDS,
        (),
        "Accepted TLS versions.",
        default_text="TLSv1.3,TLSv1.2; only TLSv1.2 if the protocol key is TLSv1.2",
    )
    ciphersuites: tuple[str, ...] = setting(
        "ciphersuites",
        WORDS,
        (),
        "Accepted cipher suites, by their IANA names. A list without a TLS 1.3 suite disables TLS "
        "1.3. Include a suite with forward secrecy, which zkd's commands need.",
        default_text="OpenSSL's suites with forward secrecy",
        note="The names are translated for OpenSSL. An unknown name is logged as a warning.",
    )


@dataclass(frozen=True)
class TlsSettings(StoreSettings):
    """One of the two sets of TLS keys: of the client port, or between servers."""

    protocol: str = setting(
        "protocol",
        choice("TLS", "TLSv1.2", "TLSv1.3"),
        "TLSv1.3",
        "Preferred TLS version.",
        java=Java.USE,
    )
    client_auth: str = setting(
        "clientAuth",
        choice("none", "want", "need", aliases={"": "need"}),
        "need",
        "Whether the connecting side must present a certificate.",
        java=Java.USE,
    )
    hostname_verification: bool = setting(
        "hostnameVerification",
        FLAG,
        True,
        "Verify the other side's host name against its certificate.",
    )
    client_hostname_verification: bool | None = setting(
        "clientHostnameVerification",
        FLAG,
        None,
        "Verify the connecting side's host name against its certificate.",
        default_text="true between servers, otherwise false",
    )
    allow_reverse_dns_lookup: bool = setting(
        "allowReverseDnsLookup",
        FLAG,
        False,
        "Use reverse DNS to find the other side's host name.",
        note="Between servers, zkd never uses reverse DNS; Apache ZooKeeper does by default.",
    )
    crl: bool = setting(
        "crl",
        FLAG,
        False,
        "Check certificates against revocation lists.",
        note="The lists must be in the trust store's PEM file.",
    )
    ocsp: bool = setting(
        "ocsp",
        FLAG,
        False,
        "Check with the issuer whether a certificate is revoked.",
        action=KeyAction.IGNORE,
        protects=True,
        note="Only revocation lists are supported: see crl.",
    )
    context_supplier_class: str = setting(
        "context.supplier.class",
        TEXT,
        "",
        "Java class that creates the TLS context.",
        action=KeyAction.REFUSE,
        note="Use keyStore.location and trustStore.location.",
        default_text="",
    )
    handshake_detection_timeout: int = setting(
        "handshakeDetectionTimeoutMillis",
        MS,
        5000,
        "Timeout for the first bytes on a port that accepts both TLS and plaintext.",
        minimum=1,
        below=5000,
        java=Java.USE,
    )


@dataclass(frozen=True, init=False, repr=False, eq=False)
class SecuritySettings:
    """TLS and authentication of clients."""

    client_tls: TlsSettings = group(
        TlsSettings, "ssl.", "TLS of the client port", "secureClientPort"
    )
    quorum_tls: TlsSettings = group(
        TlsSettings, "ssl.quorum.", "TLS between servers", "sslQuorum=true"
    )
    ssl_auth_provider: str = setting(
        "ssl.authProvider",
        TEXT,
        "x509",
        "Authentication scheme for client certificates.",
        action=KeyAction.MAP,
        note="The value is the name of an authentication plugin.",
    )
    x509_client_id: Mapping[str, str] = pattern(
        "ssl.x509.clientCertId*",
        TEXT,
        "Take a client's identity from a subject alternative name in its certificate. The match "
        "types are 1 (email), 2 (DNS), 6 (URI) and 7 (IP).",
        default_text="none: the subject is used",
        note="The suffixes are Type (set it to SAN), SanMatchType, SanMatchRegex, SanExtractRegex "
        "and SanExtractMatcherGroupIndex.",
    )
    client_cert_reload: bool = setting(
        "client.certReload",
        FLAG,
        False,
        "Reload key stores and trust stores when they change.",
        action=KeyAction.IGNORE,
        note="Changed files are always reloaded.",
    )
    client_port_unification: bool = setting(
        "client.portUnification",
        FLAG,
        False,
        "Accept both TLS and plaintext clients on the same port.",
    )
    outstanding_handshake_limit: int = setting(
        "netty.server.outstandingHandshake.limit",
        INT,
        -1,
        "Maximum number of concurrent TLS handshakes; -1 means no limit.",
        special=-1,
        minimum=0,
        reloadable=True,
        below=-1,
        java=Java.INT,
    )
    early_drop_secure_connection_handshakes: bool = setting(
        "netty.server.earlyDropSecureConnectionHandshakes",
        FLAG,
        False,
        "Refuse connections before the TLS handshake while the server is not serving clients.",
    )
    fips_mode: bool = setting(
        "fips-mode",
        FLAG,
        False,
        "Reject SASL DIGEST-MD5 (password) authentication, for both clients and servers.",
        note="TLS is not affected; its algorithms depend on OpenSSL (see docs/tls.md).",
        apache="true",
    )
    auth_providers: Mapping[str, str] = pattern(
        "authProvider.*",
        TEXT,
        "An authentication provider: a Java class or a plugin.",
        default_text="none: digest and ip are always available",
        action=KeyAction.MAP,
        note="Apache ZooKeeper's classes select the built-in schemes, and plugin:NAME selects a "
        "zkd plugin. Other classes are rejected.",
    )
    digest_provider_enabled: bool = setting(
        "DigestAuthenticationProvider.enabled", FLAG, True, "Enable the digest scheme."
    )
    super_digest: str = setting(
        "DigestAuthenticationProvider.superDigest",
        SECRET,
        "",
        "Superuser of the digest scheme, as user:hash.",
        secret=True,
    )
    digest_algorithm: str = setting(
        "DigestAuthenticationProvider.digestAlg",
        TEXT,
        "SHA1",
        "Hash algorithm of the digest scheme. Others include SHA-256, SHA-512 and SHA3-256. "
        "Changing it invalidates existing digest entries.",
    )
    x509_super_user: str = setting(
        "X509AuthenticationProvider.superUser", TEXT, "", "Subject of the superuser's certificate."
    )
    super_user: str = setting("superUser", TEXT, "", "SASL ID of the superuser.")
    super_users: Mapping[str, str] = pattern(
        "superUser.*",
        TEXT,
        "Additional superusers: a SASL ID, or a user or group of a plugin, such as ldap:@admins.",
    )
    sasl_super_password: str = setting(
        "SASLAuthenticationProvider.superPassword",
        SECRET,
        "",
        "DIGEST-MD5 password of the user named super. That user matches every sasl: entry.",
        secret=True,
    )
    let_any_sasl_user_do: str = setting(
        "letAnySaslUserDoX", TEXT, "", "ACL ID that matches every SASL user."
    )
    allow_sasl_failed_clients: bool = setting(
        "allowSaslFailedClients",
        FLAG,
        False,
        "Keep a client connected after its SASL authentication fails.",
    )
    session_require_client_sasl_auth: bool = setting(
        "sessionRequireClientSASLAuth",
        FLAG,
        False,
        "Require clients to authenticate with SASL.",
        reloadable=True,
    )
    enforce_auth_enabled: bool = setting(
        "enforce.auth.enabled",
        FLAG,
        False,
        "Require clients to authenticate with one of enforce.auth.schemes.",
        reloadable=True,
    )
    enforce_auth_schemes: tuple[str, ...] = setting(
        "enforce.auth.schemes",
        WORDS,
        (),
        "Authentication schemes that satisfy enforce.auth.enabled.",
        reloadable=True,
    )
    enforce_auth_trial: tuple[str, ...] = setting(
        "enforce.auth.trial",
        WORDS,
        (),
        "Record the clients that would be refused if these schemes were required. Refuses nobody.",
        own=True,
        reloadable=True,
    )
    ensemble_auth_names: tuple[str, ...] = setting(
        "ensembleAuthName",
        WORDS,
        (),
        "Names of this ensemble. A client that asks for a different name is rejected.",
        default_text="any",
    )
    ip_use_x_forwarded_for: bool = setting(
        "IPAuthenticationProvider.usexforwardedfor",
        FLAG,
        False,
        "Trust the X-Forwarded-For header on the admin server.",
        note="X-Forwarded-For is trusted only from the networks in trusted.proxies.",
    )
    kerberos_remove_host_from_principal: bool = setting(
        "kerberos.removeHostFromPrincipal", FLAG, False, "Remove the host from Kerberos principals."
    )
    kerberos_remove_realm_from_principal: bool = setting(
        "kerberos.removeRealmFromPrincipal",
        FLAG,
        False,
        "Remove the realm from Kerberos principals.",
    )
    security_auth_to_local: str = setting(
        "security.auth_to_local",
        TEXT,
        "",
        "Rules that map Kerberos principals to short names. A principal that matches no rule "
        "keeps its full name, so other realms cannot take your short names. The rules use Java's "
        "regular expressions, except for some rare constructs.",
        default_text="DEFAULT",
    )
    login_config: Path | None = setting(
        "java.security.auth.login.config",
        OPTIONAL_PATH,
        None,
        "JAAS file with the SASL credentials. It must not be world-readable, and is reread when "
        "it changes. ${NAME} expands to the value of that key. sasl.users and sasl.keytab take "
        "precedence.",
        action=KeyAction.MAP,
        note="The sections Server, QuorumServer and QuorumLearner are read: the users from "
        "DigestLoginModule, and the keytab and principal from Krb5LoginModule.",
    )
    jaas_properties: Mapping[str, str] = pattern(
        "jaas.property.*",
        SECRET,
        "Java property that the JAAS file uses as ${name}. The prefix is optional.",
        secret=True,
        own=True,
    )
    sasl_server_config: str = setting(
        "sasl.serverconfig",
        TEXT,
        "Server",
        "Section of the JAAS file that authenticates clients.",
        action=KeyAction.MAP,
        note="It is read instead of the section Server.",
    )
