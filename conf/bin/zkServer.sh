#!/bin/bash
# Starts, stops and checks zkd, with the arguments of Apache ZooKeeper's zkServer.sh.
# See docs/compatibility.md.
#
# zoo.cfg (or ZOOCFG), zookeeper-env.sh and java.env are read from ZOOCFGDIR, or from the directory
# after --config. Both environment files can use ZOOBINDIR, the directory of the link to this script,
# and ZOOKEEPER_PREFIX, its parent. In java.env, ZOOCFG is the path of the configuration file.
#
# start    waits up to 30 s, and writes ZOOPIDFILE, by default zookeeper_server.pid in dataDir. The
#          log is a .out file in ZOO_LOG_DIR, by default ../logs, /var/log/zkd or dataDir. `pgrep -f`
#          finds the supervisor by "zookeeper", "QuorumPeerMain" or the path of zoo.cfg.
# restart  ends the old server with the status 143. As ExecReload=, it therefore makes
#          `systemctl reload` report a failure, although the server returns.
# status   reads TLS properties from CLIENT_JVMFLAGS, or else uses the server's key and trust stores.
zkd_script=$(command -p readlink -f -- "$0")
# shellcheck source=conf/bin/zkEnv.sh
. "${zkd_script%/*}/zkEnv.sh" || exit 1
exec "$ZKD" zkServer.sh "$@"
