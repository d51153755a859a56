"""A tab of Chromium. Tests find everything by role and label, as a screen reader does."""

import os
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from playwright.sync_api import Browser, ConsoleMessage, Locator, Page, expect, sync_playwright

from tests.support.clusters.admin_site import Site

WAIT_MS = 45_000
BROWSERS = ("chromium-headless-shell", "chromium")  # the first one needs much less processor time
PAGES = ("overview", "nodes", "files", "snapshots", "integrity", "performance", "alerts", "access/shares")
PAGES_AND_TABS = (
    *PAGES,
    "access/machines",
    "access/users",
    "access/audit",
    "s3",
    "account",
    "clients",
    "mirrors",
)


@contextmanager
def open_browser() -> Iterator[Browser]:
    program = os.environ.get("WORMFS_TEST_CHROMIUM") or next(filter(None, map(shutil.which, BROWSERS)), "")
    assert program, "Chromium is missing: run `make setup-browser`, or set WORMFS_TEST_CHROMIUM"
    expect.set_options(timeout=WAIT_MS)
    with sync_playwright() as playwright:
        flags = ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--ignore-certificate-errors"]
        browser = playwright.chromium.launch(executable_path=program, args=flags)
        yield browser
        browser.close()


class Tab:
    """`errors` has what the console showed. Chromium shows each failed request there: see `failing`."""

    def __init__(self, page: Page, site: Site) -> None:
        self.page, self.site = page, site
        self.errors: list[str] = []
        self.main = page.get_by_role("main")
        self.dialog = page.get_by_role("dialog").last
        page.set_default_timeout(WAIT_MS)
        page.on("console", self._note)
        page.on("pageerror", lambda error: self.errors.append(f"{error} {error.stack}"))

    def _note(self, message: ConsoleMessage) -> None:
        if message.type == "error":
            self.errors.append(f"{message.text} {message.location['url']}")

    @contextmanager
    def failing(self, pattern: str) -> Iterator[None]:
        """For a block in which requests are meant to fail with a message that has this pattern."""
        yield
        self.errors = [error for error in self.errors if not re.search(pattern, error)]

    def log_in(self, name: str = "admin", password: str = "") -> None:
        self.page.get_by_label("User", exact=True).fill(name)
        self.page.get_by_label("Password", exact=True).fill(password or self.site.password)
        self.page.keyboard.press("Enter")

    def go(self, address: str) -> None:
        self.page.goto(f"{self.site.url}/#/{address}")
        expect(self.page.get_by_role("heading", level=1)).to_contain_text(address.partition("/")[0].title())

    def button(self, name: str) -> Locator:
        return self.page.get_by_role("button", name=name, exact=True).last

    def card(self, name: str) -> Locator:
        return self.page.get_by_role("region", name=name, exact=True)

    def shows(self, text: str | re.Pattern[str]) -> None:
        expect(self.page.locator("#app")).to_contain_text(text)

    def submit(self, button: str, values: dict[str, str | bool] | None = None) -> Locator:
        """Click a button, fill in the form that it opens, and send it. Returns the form."""
        self.button(button).click()
        form = self.page.locator("dialog form")
        for label, value in (values or {}).items():
            field = form.get_by_label(label, exact=True)
            if isinstance(value, bool):
                field.set_checked(value)
            elif field.evaluate("field => field.tagName") == "SELECT":
                field.select_option(value)
            else:
                field.fill(value)
        form.locator("[type=submit]").press("Enter")
        return form

    def do(self, button: str, values: dict[str, str | bool] | None = None) -> None:
        """As `submit`, for an action that must succeed."""
        expect(self.submit(button, values)).to_be_hidden()

    def close_dialog(self) -> None:
        count = self.page.locator("dialog").count()
        self.page.keyboard.press("Escape")
        expect(self.page.locator("dialog")).to_have_count(count - 1)

    def copied(self) -> str:
        """What the button Copy of the open dialog puts into the clipboard."""
        self.button("Copy").click()
        expect(self.button("Copied")).to_be_visible()
        self.close_dialog()
        return str(self.page.evaluate("() => navigator.clipboard.readText()"))


@contextmanager
def open_tab(browser: Browser, site: Site) -> Iterator[Tab]:
    """A tab with an empty cache, in which the administrator has logged in."""
    with browser.new_context(
        viewport={"width": 1280, "height": 800},
        permissions=["clipboard-read", "clipboard-write"],
        locale="en-GB",
        reduced_motion="reduce",  # without a GPU, a spinner keeps a core busy
    ) as context:
        tab = Tab(context.new_page(), site)
        try:
            tab.page.goto(site.url)
            tab.log_in()
            expect(tab.card("Safety")).to_be_visible()
            yield tab
        finally:
            assert not tab.errors, tab.errors
