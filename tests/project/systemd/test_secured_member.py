"""`zkd ensemble install` as root, where zkd comes from pip: there are no units and no user yet."""

from __future__ import annotations

import pytest

from tests.project.systemd.machine import machine, missing

pytestmark = [
    pytest.mark.slow("runbooks"),
    pytest.mark.skipif(missing() is not None, reason=str(missing())),
]

AS_PIP_INSTALLS = """
python-of-zkd -m venv --without-pip /opt/venv
cp /usr/bin/zkd /opt/venv/bin/zkd
sed -i 's|exec /opt/zkd/python/|exec /opt/venv/|' /usr/bin/python-of-zkd
echo '127.0.1.1 zk1' >> /etc/hosts
zkd ensemble create /root/main zk1 --user app --set frontends=1
"""


def test_the_service_and_a_background_process_run_as_the_user_zkd(tmp_path):
    with machine(tmp_path) as booted:
        booted.run(AS_PIP_INSTALLS)
        said = booted.told("zkd ensemble install /root/main/zk1")
        assert "created /app for user app" in said
        assert said.endswith("Grade A")
        assert booted.told("systemctl is-enabled zkd zkd-snapshot@zoo.timer") == "enabled\nenabled"
        modes = booted.told("cd /etc/zkd; stat -c '%a %U:%G' server.pem operator.password")
        assert modes == "640 root:zkd\n600 root:root"
        assert "sasl: operator" in booted.told("zkd shell whoami")
        booted.run("zkd tls check /etc/zkd/zoo.cfg; systemctl start zkd-snapshot@zoo")

        pid = booted.told("systemctl show -P MainPID zkd")
        assert "wrote" not in booted.told("zkd ensemble install /root/main/zk1")
        assert booted.told("systemctl show -P MainPID zkd") == pid

        booted.run("systemctl stop zkd")
        said = booted.told("zkd ensemble install /root/main/zk1 --start background")
        pid = said.partition("started process ")[2].partition(",")[0]
        assert booted.told(f"stat -c %U /proc/{pid} /var/lib/zkd/zkd.log") == "zkd\nzkd"
        assert booted.told("zkd shell ls /") == "[app, zookeeper]"
