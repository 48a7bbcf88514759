#!/bin/bash
# Reads and changes znodes, with the arguments of Apache ZooKeeper's zkCli.sh.
# See docs/compatibility.md.
#
# TLS and JAAS properties come from CLIENT_JVMFLAGS and -client-configuration. An ephemeral znode
# remains until the session expires, unless the input ends with `quit` or `close`.
zkd_script=$(command -p readlink -f -- "$0")
# shellcheck source=conf/bin/zkEnv.sh
. "${zkd_script%/*}/zkEnv.sh" || exit 1
exec "$ZKD" zkCli.sh "$@"
