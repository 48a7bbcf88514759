"""Six hosts for `pages.follow_here`, so that a page's commands are typed without any change.

The page's shell is on zk4. Each other host has a network namespace, and its own /etc/zkd,
/var/lib/zkd, /var/tmp and /dev/shm. The shell sees zkN's directories below /srv/zkN. `ssh` and
`scp` work from zk4.

`cut_off N...` leaves these hosts connected only to each other.
`power_off N...` kills the server of a host, whose packets then vanish without an error.
`power_on N...` connects the host again, and starts no server.
"""

SIX_HOSTS = r"""
set -e
mkdir -p /etc/zkd /var/lib/zkd /srv/bin
echo 127.0.0.1 localhost > /etc/hosts
cat > /srv/bin/ssh <<'END'
#!/bin/sh
while [ "$1" = -o ]; do shift 2; done
host=$1; shift
[ $host = zk4 ] && exec sh -c "$*"
exec nsenter --net --mount --target $(cat /srv/$host/holder) sh -c "$*" < /dev/null
END
cat > /srv/bin/scp <<'END'
#!/bin/sh
exec cp $(echo "$2 $3" | sed -E 's,zk4:,,; s,(zk[0-9]):,/srv/\1,')
END
chmod +x /srv/bin/*; PATH=/srv/bin:$PATH
ip link add eth0 address 02:00:00:00:00:04 type bridge
for n in 1 2 3 5 6; do
  unshare --net --mount sleep infinity &
  disown
  until [ "$(cat /proc/$!/comm)" = sleep ]; do sleep 0.01; done
  mkdir /srv/zk$n; echo $! > /srv/zk$n/holder
  for folder in /etc/zkd /var/lib/zkd /var/tmp /dev/shm; do
    mkdir -p /srv/zk$n$folder
    ssh zk$n mount --bind /srv/zk$n$folder $folder
  done
  ip link add port$n type veth peer name eth0 address 02:00:00:00:00:0$n netns $!
  ip link set port$n master eth0 up
done
for n in 1 2 3 4 5 6; do
  echo 198.18.0.$n zk$n >> /etc/hosts
  ssh zk$n "ip link set lo up; ip addr add 198.18.0.$n/24 dev eth0; ip link set eth0 up"
  for m in 1 2 3 4 5 6; do  # without ARP, no sender learns that a host is gone
    ssh zk$n ip neigh add 198.18.0.$m lladdr 02:00:00:00:00:0$m dev eth0 nud permanent
  done
done
cut_off() {
  ip link add behind-the-cut up type bridge
  for n; do ip link set port$n master behind-the-cut; done
}
power_off() {
  for n; do ip link set port$n nomaster; done
  for n; do kill -KILL $(cat /srv/zk$n/var/tmp/zkd.pid); done
}
power_on() { for n; do ip link set port$n master eth0; done; }
set +e
"""
