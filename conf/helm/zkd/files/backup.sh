# Backs up the pod's server, and verifies the backup every $1 days, or hourly while that fails.
# No failure ends this script, because the pod would then leave the Service. The server reports
# failures in `zkd status` and in its metrics.
config=/data/zoo.cfg
backed_up=/data/backup/last-backup.json
verified=/data/backup/last-verify.json

succeeded() { grep -qs '"error": ""' "$1"; }
pause() { sleep "$1" & wait $!; }

# After SIGTERM, zkd backup sends the last transactions. The trap reads $!, which bash sets together
# with the start of a process. If that process is a pause or the verification, it ends at once.
trap '[ -z "$!" ] || { kill $!; wait $!; } 2> /dev/null; exit 0' TERM

echo "$STORE"
# zoo.cfg is current only after the server has started.
until bash /scripts/probe.sh > /dev/null 2>&1; do pause 10; done

while sleep 20; do
    succeeded $backed_up || continue
    if ! succeeded $verified || [ -z "$(find $verified -mtime "-$1")" ]; then
        zkd backup verify $config || sleep 1h
    fi
done &

while true; do
    zkd backup --follow $config &
    wait $!
    pause 30
done
