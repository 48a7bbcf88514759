"""The sign-ins by redirect that have begun, and the console's address."""

from __future__ import annotations

from zkd.server.admin.web import redirects
from zkd.server.admin.web.redirects import BEGUN_OF_ADDRESS_MAX, WITHIN_S, Begun, ConsolePage

PAGE = ConsolePage("http://a", "", "")


def begun(address):
    return Begun("oidc", PAGE, address, 0, b"browser", b"", None)


def test_a_state_expires():
    kept = redirects.Redirects()
    kept.add("a", begun("a"))
    kept.add("b", begun("a"))
    assert kept.take("a", b"browser", WITHIN_S - 1)
    assert kept.take("b", b"browser", WITHIN_S) is None


def test_one_address_displaces_only_its_own_states():
    kept = redirects.Redirects()
    kept.add("other", begun("b"))
    for number in range(BEGUN_OF_ADDRESS_MAX + 1):
        kept.add(str(number), begun("a"))
    found = [bool(kept.take(state, b"browser", 0)) for state in ("other", "0", "1")]
    assert found == [True, False, True]


def test_the_way_back_is_always_the_console():
    page = ConsolePage.of('https://[::1]:8443/zk/console/?x#//b/\\"é\r')
    assert (page.origin, page.prefix) == ("https://[::1]:8443", "/zk")
    assert page.way_back == "../../../console/#//b/%5C%22%C3%A9%0D"
    for url in ("//a/console/", "http://a//b/console/", "http://a/;x/console/", "http://a/b"):
        assert ConsolePage.of(url) is None
