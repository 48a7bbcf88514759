"""The body of a multi, for tests that write their operations as records."""

from zkd.base.jute.messages import join_multi


def encode_multi(ops):
    return join_multi((op, record.encode()) for op, record in ops)
