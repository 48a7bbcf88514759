"""The console's editor in Chromium. No script may fail, and no request may leave the origin."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator

import pytest
from kazoo.client import KazooClient
from playwright.sync_api import Locator, expect

from tests.harness.admin import MONITORED, port_of
from tests.integration.console.browser import Tab, check_clean, chromium
from tests.integration.console.old_values import forget_history
from zkd import testing

pytestmark = [
    pytest.mark.needs("chromium"),
    pytest.mark.suite("console"),
]

SHARDS = {
    f"shard{n}": {"state": "recovering" if n == 120 else "active", "id": 2**63 + n}
    for n in range(222)
}
STATE = json.dumps(SHARDS, separators=(",", ":")).encode()
CALL = """async ([name, ...values]) => {
    const syntaxes = await import("./lib/syntaxes.js");
    try { return syntaxes[name](...values); } catch { return null; }
}"""
"""Calls a function of lib/syntaxes.js. A refusal is None."""


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Server]:
    settings = {**MONITORED, "console.write": "true", "maxSessionTimeout": 60000}
    with testing.server(settings, frontends=1) as server:
        client = server.client()
        zxid = client.create("/state.json", STATE, include_data=True)[1].czxid
        client.stop()
        forget_history(server, zxid)
        yield server


@pytest.fixture(scope="module")
def client(server: testing.Server) -> KazooClient:
    return server.client(timeout=60)


@pytest.fixture(scope="module")
def shared_tab(server: testing.Server) -> Iterator[Tab]:
    with chromium() as browser, contextlib.closing(Tab(browser, port_of(server))) as tab:
        tab.open("tree")
        tab.button("Sign in").first.click()
        tab.sign_in("alice", "secret")
        yield tab


@pytest.fixture
def tab(shared_tab: Tab) -> Iterator[Tab]:
    yield shared_tab
    check_clean(shared_tab)


def edit(tab: Tab, path: str) -> Locator:
    tab.open("tree", path=path)
    expect(tab.page.locator(".znode-head h2")).to_contain_text(path[1:])
    tab.button("Edit").click()
    field = tab.page.get_by_label("Data of version")
    expect(field).to_be_focused()
    return field


def save(tab: Tab, version: int) -> None:
    tab.press(tab.button("Save"))
    tab.shows(f"Saved as version {version}")


def test_one_word_of_an_old_compact_value_is_edited_compared_and_undone(
    tab: Tab, client: KazooClient
) -> None:
    assert len(STATE) > 12_000
    field, keyboard = edit(tab, "/state.json"), tab.page.keyboard
    keyboard.press("Control+f")
    keyboard.type("recovering")
    keyboard.press("Enter")
    keyboard.press("Escape")
    expect(field).to_be_focused()
    keyboard.type("down")
    save(tab, 1)
    assert client.get("/state.json")[0] == STATE.replace(b"recovering", b"down")

    tab.press(tab.button("History"))
    expect(tab.page.locator(".diff :is(del, ins)")).to_have_text(["recovering", "down"])
    expect(tab.page.locator(".diff :is(.removed, .added)")).to_have_count(2)
    expect(tab.page.locator(".change")).to_have_count(1)  # the history lacks the creation

    tab.press(tab.button("Changes"))
    tab.press(tab.button("Undo…"))
    dialog = tab.page.get_by_role("dialog")
    expect(dialog.locator("del, ins")).to_have_text(["down", "recovering"])
    tab.press(tab.button("Restore"))
    expect(dialog).to_have_count(0)
    assert client.get("/state.json")[0] == STATE


@pytest.mark.parametrize(
    ("syntax", "stored", "formatted"),
    [
        ("JSON", '{"id":9007199254740993}\r\n', '{\r\n  "id": 9007199254740993\r\n}\r\n'),
        ("XML", "\ufeff<a><id>1</id></a>", "\ufeff<a>\n  <id>1</id>\n</a>"),
        ("YAML", "a:\r\n     id:  1.10\r\n", "a:\r\n  id: 1.10\r\n"),
    ],
    ids=["JSON", "XML", "YAML"],
)
def test_a_value_is_highlighted_and_validated_but_formatted_only_on_request(
    tab: Tab, client: KazooClient, syntax: str, stored: str, formatted: str
) -> None:
    path, verdict = client.create(f"/{syntax}", stored.encode()), tab.page.locator(".verdict")
    field = edit(tab, path)
    expect(verdict).to_contain_text(syntax)
    plain_color = field.evaluate("e => getComputedStyle(e).color")
    expect(field.locator("span", has_text="id").first).not_to_have_css("color", plain_color)
    tab.press(tab.button("Format"))
    field.press("Control+z")
    save(tab, 1)
    assert client.get(path)[0] == stored.encode()

    edit(tab, path)
    tab.press(tab.button("Format"))
    save(tab, 2)
    assert client.get(path)[0] == formatted.encode()

    tab.enter(edit(tab, path), "{\u202e")
    expect(field).to_have_text("{\\u202e")
    expect(verdict).to_have_class(re.compile("warning"))
    expect(verdict).to_contain_text("line 1")
    tab.press(tab.button("Format"))
    save(tab, 3)
    assert client.get(path)[0] == "{\u202e".encode()


def test_formatting_changes_only_white_space_that_is_no_content(tab: Tab) -> None:
    for syntax, text, formatted in [
        ("JSON", '{"a":1.10,"a":"$& \\u00e9"}', '{\n  "a": 1.10,\n  "a": "$& \\u00e9"\n}'),
        ("JSON", "[" * 100 + "]" * 100, None),
        ("JSON", '{"a":1,}', None),
        ("XML", "<a b='>😀'><!-- c --><d> </d></a>", "<a b='>😀'>\n  <!-- c -->\n  <d> </d>\n</a>"),
        ("XML", "<a><b></a>", None),
        ("XML", "<a>&unknown;</a>", None),
        ("YAML", "a:   [1,2] # c\n---\nb:\n- x\n", "a: [1, 2] # c\n---\nb:\n  - x\n"),
        ("YAML", "a: |\n    x\n     y\n", "a: |\n  x\n   y\n"),
        ("YAML", "a: [1, 2,]\n", None),  # the comma would be lost
        ("YAML", "a: 1\na: 2\n", None),
        ("YAML", "a: *missing\n", None),
    ]:
        assert tab.page.evaluate(CALL, ["layOut", syntax, "Format", text]) == formatted, text
    for syntax, text in [
        ("XML", "<a>x <b/><c/></a>"),
        ("XML", "<a><![CDATA[ ]]><b/></a>"),
        ("XML", '<a xml:space="preserve"><b/></a>'),
        ("XML", '<!DOCTYPE a [<!ENTITY e "x">]>\n<a>&e;</a>'),
        ("YAML", 'a: &x 9007199254740993\nb: *x\nc:\nd: [010, no, ~, "\\u00e9", !!int 0x1F]\n'),
        ("YAML", "# only a comment\n"),
    ]:
        assert tab.page.evaluate(CALL, ["layOut", syntax, "Format", text]) == text
    indented = json.dumps(SHARDS, indent=2)
    assert tab.page.evaluate(CALL, ["layOut", "JSON", "Compact", indented]) == STATE.decode()


def test_the_syntax_follows_the_name_or_else_the_text(tab: Tab) -> None:
    for path, text, syntax in [
        ("/a.yml", "{}", "YAML"),
        ("/a", '{"cut', "JSON"),
        ("/a", "# comment\nkey: 1", "YAML"),
        ("/a", "[section]\nkey=1", "Text"),
        ("/a", "host:2181", "Text"),
    ]:
        assert tab.page.evaluate(CALL, ["syntaxOf", path, text]) == syntax, text


def test_the_data_of_a_new_child_is_recognized_and_formatted(tab: Tab, client: KazooClient) -> None:
    tab.open("tree", path="/")
    tab.button("New child").click()
    expect(tab.page.locator("dialog .cm-content")).to_be_visible()
    tab.page.keyboard.type("child")
    tab.page.get_by_role("textbox", name="Data").fill('{"a":1}')
    tab.button("Format").click()
    tab.button("Create").click()
    expect(tab.page.locator(".znode-head h2")).to_contain_text("child")
    assert client.get("/child")[0].decode().strip() == json.dumps({"a": 1}, indent=2)
