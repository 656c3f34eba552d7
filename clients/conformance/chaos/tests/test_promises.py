"""The manual promises everything that the tests enforce."""

import re

from local_cluster import ROOT

from chaos.promises import Promise


def test_guarantees_page_lists_every_promise():
    published = re.findall(r"^\| P\d+ \| (.+?) \|", (ROOT / "docs/about/guarantees.md").read_text(), re.MULTILINE)

    assert {promise for promise in Promise if promise.value not in published} == set()
