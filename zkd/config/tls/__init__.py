"""TLS: key and trust stores, contexts that reload their files, and names in certificates."""

import warnings

# `cryptography` warns programmers of flaws that Java and OpenSSL accept, such as keytool's default
# C=Unknown. The filter is permanent, because `catch_warnings` is not safe with threads.
warnings.filterwarnings(
    "ignore",
    "Attribute's length must be|Country names should be|Parsed a (negative )?serial number"
    r"|The parsed certificate contains a NULL|Invalid ASN\.1 \(UTF-8|PKCS#12 bundle could not",
    UserWarning,
    r"zkd[._]",
)
