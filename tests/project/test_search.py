"""Terms from the titles of public issues on ZooKeeper and etcd find their pages of the manual."""

import re
from pathlib import Path
from urllib.parse import urlencode

import pytest

from tests.integration.console.browser import PATIENCE_MS, chromium

ROOT = Path(__file__).parents[2]
TERMS = {
    "backup": "backup",
    "disaster recovery": "restore",
    "add a member": "ensembles",
    "certificate rotation": "tls",
    "too many connections": "limits",
    "session expired": "runbooks/session-expiry",
    "kerberos authentication": "sasl",
    "whitelist": "http",
    "downgrade": "operations",
    "log level": "logs",
    "grafana dashboard": "monitoring",
    "jute.maxbuffer": "limits",
    "audit log": "security",
    "split brain": "how-it-works",
    "already in use": "runbooks/does-not-start",
    "no space left": "runbooks/disk-full",
    "high memory usage": "runbooks/out-of-memory",
    "liveness probe": "http",
    "open files": "operations",
    "lost quorum": "runbooks/quorum-loss",
    "frequent elections": "runbooks/leader-flapping",
    "slow disk": "runbooks/slow-writes",
    "encryption at rest": "security",
    "multi-tenancy": "limits",
    "zookeeper browser": "diagnosis",
    "disk corruption": "repair",
    "rolling upgrade": "operations",
    "failed node": "runbooks/machine-replaced",
    "migrating from zookeeper": "migration",
    "changing IP": "ensembles",
}


def search(tab, term):
    """The distinct pages that the site finds, best first."""
    tab.goto(f"{(ROOT / 'build/docs/search.html').as_uri()}?{urlencode({'q': term})}")
    finished = re.compile("Search finished|did not match")
    tab.locator(".search-summary", has_text=finished).wait_for(timeout=PATIENCE_MS)
    links = tab.locator("ul.search > li > a").evaluate_all("links => links.map(a => a.pathname)")
    return list(dict.fromkeys(link.rpartition("/docs/")[2].removesuffix(".html") for link in links))


@pytest.mark.suite("packages")
def test_the_site_lists_the_page_among_the_first_three():
    """`make docs` builds the site before it runs this test."""
    with chromium() as browser:
        tab = browser.new_page()
        found = {term: search(tab, term)[:3] for term in TERMS}
    assert {term: pages for term, pages in found.items() if TERMS[term] not in pages} == {}
