"""A form takes effect once, however often it is submitted."""

from browser import ENTER
from cluster import Node
from page import Page

# Holds each write until `test.release` is called, and loses the given number of responses.
INTERCEPT_WRITES = """
const forward = window.fetch, gate = Promise.withResolvers();
let losses = arguments[0];
Object.assign(test, { writes: 0, release: gate.resolve });
window.fetch = async (path, options) => {
  if (options?.method !== "POST") return forward(path, options);
  test.writes += 1;
  await gate.promise;
  const response = await forward(path, options);
  if (losses-- > 0) throw new TypeError("Failed to fetch");
  return response;
};
"""


def submit_refund(page: Page) -> None:
    page.click("button", "New job")
    page.fill_dialog("Command", "echo refund")
    page.confirm("Submit")


def test_submit_again_while_pending_sends_one_request(page: Page, node: Node) -> None:
    page.open("jobs")
    page.browser.run(INTERCEPT_WRITES, 0)
    submit_refund(page)
    page.confirm("Submit")
    page.browser.press(ENTER)
    assert page.browser.run("return test.writes") == 1

    page.browser.run("test.release()")
    page.see(".panel h2", "Job 1")
    assert len(node.get("jobs")["jobs"]) == 1


def test_submit_again_after_lost_response_creates_one_job(page: Page, node: Node) -> None:
    page.open("jobs")
    page.browser.run(f"{INTERCEPT_WRITES} test.release();", 1)
    submit_refund(page)
    page.see("dialog [role=alert]", "may or may not")

    page.confirm("Submit")
    page.see(".panel h2", "Job")
    assert len(node.get("jobs")["jobs"]) == 1


def test_submit_same_values_in_new_dialog_creates_another_job(page: Page) -> None:
    page.open("jobs")
    page.browser.run(f"{INTERCEPT_WRITES} test.release();", 1)
    submit_refund(page)
    page.see("dialog [role=alert]", "may or may not")
    page.confirm("Back")
    page.see_none("dialog")

    submit_refund(page)
    page.see(".panel h2", "Job 2")
