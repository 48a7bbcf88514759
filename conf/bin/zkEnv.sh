# shellcheck shell=bash
# Sourced by zkServer.sh and zkCli.sh. It consumes `--config DIR`, reads the environment files in
# the configuration directory, and sets ZKD to the zkd command of this installation.

PATH=${PATH:-/usr/local/bin:/usr/bin:/bin}

# The environment files may use these variables of Apache ZooKeeper's scripts.
ZOOBIN=$(command -p dirname -- "$0")
ZOOBINDIR=$(CDPATH='' cd -- "$ZOOBIN" && pwd)
ZOOKEEPER_PREFIX=$ZOOBINDIR/..

# A link in PREFIX/bin keeps the layout of Apache ZooKeeper's archive: PREFIX/conf and PREFIX/logs.
zkd_prefix=$ZOOKEEPER_PREFIX
[ -d "$zkd_prefix/conf" ] || zkd_prefix=

if [ "${1-}" = --config ] && [ $# -ge 2 ]; then
    ZOOCFGDIR=$2
    shift 2
fi
ZOOCFGDIR=${ZOOCFGDIR:-${zkd_prefix:+$zkd_prefix/conf}}
ZOOCFGDIR=${ZOOCFGDIR:-/etc/zkd}

# shellcheck source=/dev/null
if [ -f "$ZOOCFGDIR/zookeeper-env.sh" ]; then . "$ZOOCFGDIR/zookeeper-env.sh"; fi

# java.env sees the whole path in ZOOCFG, and may still change ZOOCFG or ZOOCFGDIR.
zkd_name=${ZOOCFG:-zoo.cfg}
case $zkd_name in
    */*) zkd_path=$zkd_name ;;
    *) zkd_path=$ZOOCFGDIR/$zkd_name ;;
esac
ZOOCFG=$zkd_path
# shellcheck source=/dev/null
if [ -f "$ZOOCFGDIR/java.env" ]; then . "$ZOOCFGDIR/java.env"; fi
if [ "${ZOOCFG-}" = "$zkd_path" ]; then ZOOCFG=$zkd_name; fi

ZOO_LOG_DIR=${ZOO_LOG_DIR:-${zkd_prefix:+$zkd_prefix/logs}}
export ZOOCFGDIR ZOOCFG ZOOPIDFILE ZOO_LOG_DIR ZOO_DATADIR_AUTOCREATE_DISABLE
export JVMFLAGS SERVER_JVMFLAGS CLIENT_JVMFLAGS

# This file is in PREFIX/lib/pythonX.Y/site-packages/zkd/conf/bin, in a checkout, or is a copy.
case ${BASH_SOURCE[0]} in
    */lib*/python*/*-packages/zkd/conf/bin/*) ZKD=${BASH_SOURCE[0]%/lib*/python*}/bin/zkd ;;
    *) ZKD=${BASH_SOURCE[0]%/conf/bin/*}/.venv/bin/zkd ;;
esac
if [ ! -x "$ZKD" ] && ! ZKD=$(command -v zkd); then
    echo "$0: cannot find the zkd command; add its directory to PATH in $ZOOCFGDIR/java.env" >&2
    exit 1
fi
