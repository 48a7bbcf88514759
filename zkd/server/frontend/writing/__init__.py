"""The link to the peer: requests and session renewals go out, transactions and grants come in."""
