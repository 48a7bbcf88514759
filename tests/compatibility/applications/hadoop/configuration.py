"""The configuration files of Hadoop, and of HBase, which is built on it."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from xml.sax.saxutils import escape

LOG = """\
log4j.rootLogger=INFO,stderr
log4j.appender.stderr=org.apache.log4j.ConsoleAppender
log4j.appender.stderr.Target=System.err
log4j.appender.stderr.layout=org.apache.log4j.PatternLayout
log4j.appender.stderr.layout.ConversionPattern=%d %p %c{1}: %.2000m%n
log4j.logger.org.apache.hadoop.hdfs.server.namenode.FSNamesystem.audit=WARN
"""


def configure(site: Path, properties: Mapping[str, object]) -> None:
    """Write a *-site.xml file, and the settings of the log beside it. The directory must be the
    first entry of the class path."""
    lines = "".join(
        f"<property><name>{name}</name><value>{escape(str(value))}</value></property>\n"
        for name, value in properties.items()
    )
    site.write_text(f"<configuration>\n{lines}</configuration>\n")
    site.with_name("log4j.properties").write_text(LOG)
