"""How the page tests compare the output that a page shows with the output of a run."""

import pytest

from tests.project.systemd.pages import steps

SHOWN = "0x1a  2026-12-26 17:03:11  setData  /app  1.5 kB  leader\n...\n2 changes in 980 ms"
OTHER_RUN = "0x100000003 2027-01-02 03:04:05 setData /app 980 B follower\nmore\n12 changes in 1.2 s"


@pytest.mark.parametrize(
    ("language", "output", "fits"),
    [
        ("console", SHOWN, True),
        ("console", OTHER_RUN, False),
        ("console varies", OTHER_RUN, True),
        ("console varies", OTHER_RUN.replace("setData", "delete"), False),
        ("console varies", OTHER_RUN.replace("/app", "/other"), False),
        ("console varies", OTHER_RUN.replace(" 980 B", ""), False),
    ],
)
def test_only_a_marked_block_may_differ_and_only_in_its_values(tmp_path, language, output, fits):
    page = tmp_path / "page.md"
    page.write_text(f"# Page\n\n```{language}\n$ zkd history /app\n{SHOWN}\n```\n")
    (step,) = steps(page)
    assert step.fits(0, output) == fits
