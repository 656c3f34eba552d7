"""Command output, which the UI shows as a terminal would."""

import pathlib
import urllib.request

from cluster import Node, wait_command
from page import Page, row

OUTPUT = "pre[aria-label=Output]"
ESC = "\x1b"

# The output of a command, and the text that a terminal shows.
SCREENS = {
    "10%\r55%\r100%\n": "100%",
    "downloading\rdone\n": "doneloading",
    f"downloading\r{ESC}[Kdone\n": "done",
    "one\r\ntwo\r\n": "one\ntwo",
    "ab\bc": "ac",
    f"a 1\nb 1\n{ESC}[2A{ESC}[2Ka 2\n{ESC}[2Kb 2\n": "a 2\nb 2",
    f"{ESC}[?25l{ESC}]0;title\x07{ESC}]8;;http://example.org{ESC}\\link{ESC}]8;;{ESC}\\{ESC}(B{ESC}[m": "link",
    f"{ESC}[38;5;208ma{ESC}[48;2;1;2;3mb{ESC}[38:2::9:9:9mc{ESC}[38md{ESC}[999999999Ae": "abcde",
    f"kept\n{ESC}[2J{ESC}[Hmore": "kept\nmore",
    "::raftq progress 0.5 half\na\n::raftq log hello\r\nb\n::raftq log last": "a\nb",
    "10%\r::raftq progress 0.1\r20%\n": "20%",
    "say ::raftq log x\n::raftq unknown\n::": "say ::raftq log x\n::raftq unknown\n::",
}

RENDER = """
return import("/ui/job-panel/output-view.js").then(({ OutputView }) => arguments[0].map((chunks) => {
  const view = new OutputView("Output", { hidesControlLines: true });
  chunks.forEach((chunk) => view.append(chunk));
  view.finish();
  return view.node.querySelector("pre").textContent.trim();
}));
"""


def test_render_control_sequences_in_any_chunks_matches_terminal(page: Page) -> None:
    page.open("cluster")
    assert page.browser.run(RENDER, [[output] for output in SCREENS]) == list(SCREENS.values())
    assert page.browser.run(RENDER, [list(output) for output in SCREENS]) == list(SCREENS.values())


def test_follow_colored_output_draws_colors_and_overwrites_progress(page: Page, node: Node, gate: pathlib.Path) -> None:
    start = r"printf '\033[1;32mCompiling\033[0m <b>app</b>\n::raftq log started\n10%%'"
    job = node.submit(shell=rf"{start}; {wait_command(gate)}; printf '\r100%%\n'")

    page.open(f"jobs/{job}")
    page.see_all(OUTPUT, ["Compiling <b>app</b>\n10%"])
    page.see_all(f"{OUTPUT} .bold.foreground", ["Compiling"])
    colors = "return ['.terminal', '.terminal .foreground'].map((s) => getComputedStyle(document.querySelector(s)).color)"
    assert len(set(page.browser.run(colors))) == 2

    gate.unlink()
    page.see_all(OUTPUT, ["Compiling <b>app</b>\n100%"])
    page.see("pre[aria-label=Log]", "started")
    with urllib.request.urlopen(f"{node.url}/v1/jobs/{job}/output/stdout", timeout=90) as response:
        assert response.read() == b"\x1b[1;32mCompiling\x1b[0m <b>app</b>\n::raftq log started\n10%\r100%\n"


def test_summarize_colored_error_strips_sequences(page: Page, node: Node) -> None:
    job = node.submit_failure(r"working\r\033[1;31merror\033[0m: test failed")
    page.open()
    page.see_all(".failure .headline", ["error: test failed"])
    page.search("error: test failed")
    page.see_all(f"{row(job)} .details", ["exit code 1 · error: test failed"])
    page.click("td.id a")
    page.see_all(".callout code", ["error: test failed"])


def test_download_long_output_returns_all_and_finds_line(page: Page, node: Node) -> None:
    for last in (1300, 200_000):
        job = node.submit(shell=rf"seq 1 {last}; printf '\033[31mthe\033[0m end\n'")
        node.wait_for("success", job)
        page.open(f"jobs/{job}")
        page.see(f'a[target=_blank][href*="/jobs/{job}/output/stdout"]', "Open")

        url = page.browser.run("return document.querySelector('a[download]').href")
        assert "lease=" in url, "another attempt can get the same number"
        with urllib.request.urlopen(url, timeout=90) as response:
            assert response.headers.get_content_type() == "text/plain"
            assert not response.headers["content-disposition"]
            assert response.read().startswith(b"".join(b"%d\n" % number for number in range(1, last + 1)))

    for text, line in (("199999", "199999: 199999"), ("the end", "200001: the end")):
        page.fill("input[aria-label='Find in all of stdout']", f"{text}\n")
        page.see_all("pre[aria-label='Lines found']", [line])


def test_show_output_redirected_to_file_names_file(page: Page, node: Node, tmp_path: pathlib.Path) -> None:
    job = node.submit(shell="echo hidden", cwd=str(tmp_path), stdout_file="100%%-%j")
    node.wait_for("success", job)
    page.open(f"jobs/{job}")
    assert "no output" not in page.see(".panel", f"Standard output goes to {tmp_path}/100%-{job}")
    assert (tmp_path / f"100%-{job}").read_text() == "hidden\n"
