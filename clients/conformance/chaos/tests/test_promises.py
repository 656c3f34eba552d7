"""The manual promises exactly what the tests enforce."""

import re

from local_cluster import ROOT

from chaos.promises import NOT_YET_KEPT, Promise


def test_guarantees_page_lists_exactly_the_kept_promises():
    published = re.findall(r"^\| P\d+ \| (.+?) \|", (ROOT / "docs/about/guarantees.md").read_text(), re.MULTILINE)

    assert {promise for promise in Promise if promise.value not in published} == set(NOT_YET_KEPT)
