"""Test the gateway's web page in a real browser, if Chromium and its driver are installed."""

from __future__ import annotations

import json
import os
import shutil
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import axe_core_python
from twisted.trial.unittest import SkipTest

from tests.functional.case import RealGrid

DRIVER, BROWSER = shutil.which("chromedriver"), shutil.which("chromium")

ARGUMENTS = [
    *("--headless", "--disable-gpu", "--disable-quic", "--no-first-run"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
]

_ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
"""The key under which WebDriver names an element (https://www.w3.org/TR/webdriver2/#elements)."""


class Browser:
    """A Chromium instance controlled through the WebDriver protocol."""

    def __init__(self) -> None:
        assert DRIVER is not None
        self._driver = subprocess.Popen([DRIVER, "--port=0"], stdout=subprocess.PIPE, text=True)
        assert self._driver.stdout is not None
        told = next(line for line in self._driver.stdout if "started successfully on port" in line)
        self._url = f"http://127.0.0.1:{told.split()[-1].rstrip('.')}/session"
        is_root = os.geteuid() == 0  # Chromium's sandbox does not start as root
        options = {"binary": BROWSER, "args": ARGUMENTS + ["--no-sandbox"] * is_root}
        wanted = {"acceptInsecureCerts": True, "goog:chromeOptions": options}
        found = self.ask("", {"capabilities": {"alwaysMatch": wanted}})
        self._url += f"/{found['sessionId']}"

    def ask(self, command: str, body: Any, method: str = "POST") -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self._url + command, data, method=method)
        with urllib.request.urlopen(request, timeout=60) as answer:
            return json.load(answer)["value"]

    def run(self, script: str, *arguments: Any) -> Any:
        """Run a script in the page and return its result. The script may use `await`."""
        waits = (
            f"const done = arguments[arguments.length - 1]; (async () => {{{script}}})().then(done)"
        )
        return self.ask("/execute/async", {"script": waits, "args": arguments})

    def type_into(self, selector: str, text: str) -> None:
        self.ask(f"/element/{self._find(selector)}/value", {"text": text})

    def click(self, selector: str) -> None:
        """Click an element, retrying if it is missing or has just been replaced."""
        deadline_at = time.monotonic() + 60
        while True:
            try:
                self.ask(f"/element/{self._find(selector)}/click", {})
                return
            except urllib.error.HTTPError as error:
                if error.code != 404 or time.monotonic() > deadline_at:
                    raise
            time.sleep(0.1)

    def _find(self, selector: str) -> str:
        found = self.ask("/element", {"using": "css selector", "value": selector})
        element: str = found[_ELEMENT]
        return element

    def drop(self, path: Path) -> None:
        """Drag and drop a local file or folder onto the page."""
        data = {"items": [], "files": [str(path)], "dragOperationsMask": 1}
        for kind in ("dragEnter", "dragOver", "drop"):
            event = {"type": kind, "x": 300, "y": 300, "data": data}
            body = {"cmd": "Input.dispatchDragEvent", "params": event}
            self.ask("/goog/cdp/execute", body)

    def wait_for(self, wanted: str, *arguments: Any, seconds: float = 60) -> None:
        """Wait until the JavaScript expression `wanted` is true."""
        deadline_at = time.monotonic() + seconds
        while not self.run(f"return {wanted}", *arguments):
            if time.monotonic() > deadline_at:
                shown = self.run("return document.body.innerText")
                raise AssertionError(f"{wanted} {arguments} is not so in {shown!r}")
            time.sleep(0.1)

    def wait_for_text(self, text: str) -> None:
        self.wait_for("document.body.innerText.includes(arguments[0])", text)

    def close(self) -> None:
        self.ask("", None, "DELETE")
        self._driver.terminate()
        self._driver.communicate()


LONG_FOLDER = """
    const ask = window.fetch;
    window.fetch = async (target, options) => {
        const found = /^\\/page\\/list\\/long\\?(after|from)=(?:photo-)?(\\d*)$/.exec(target);
        if (!found) return ask(target, options);
        if (window.isAway) throw new TypeError("the connection is lost");
        const first = Number(found[2].padEnd(6, "0")) + (found[1] === "after");
        const entries = Array.from({length: Math.min(1000, 100000 - first)}, (_, index) => ({
            name: `photo-${String(first + index).padStart(6, "0")}`,
            kind: "file", size: 1, changed: 1,
        }));
        const after = first + 1000 < 100000 ? entries.at(-1).name : null;
        return new Response(JSON.stringify({entries, after}));
    };
    location.hash = "#files/long";
"""
"""A script that fakes the listing of a huge folder, which would take minutes to create."""

TWO_QUESTIONS = """
    const { showDialog } = await import("/page/show.js");
    const questions = ["Remove it?", "Copied?"].map((title) => showDialog({ title, yes: "Yes" }));
    document.getElementById("dialog-yes").click();
    await questions[0];
    await new Promise((done) => setTimeout(done, 100));
    document.getElementById("dialog-no").click();
    return (await Promise.all(questions)).map((answer) => answer !== null);
"""


class Page(RealGrid):
    def test_user_session(self) -> None:
        """A user can log in, upload, preview, share, remove and restore files, and see a server
        fail.

        A previewed HTML file cannot run scripts, and every view passes the accessibility checks.
        """
        if DRIVER is None or BROWSER is None:
            raise SkipTest("there is no Chromium with its driver")
        small = ("--heads", "1", "--health", "0", "--chunk-servers", "2", "--racks", "2")
        self.filegrid("up", "--home", str(self.home), *small)
        lines = [*(self.home / "s3.env").open(), *(self.home / "web.env").open()]
        known = dict(line.strip().split("=", 1) for line in lines)
        folder = self.files / "papers"
        folder.mkdir()
        (folder / "<b>bold<b>.html").write_text("<script>document.title = 'mine'</script>")
        (folder / ("ä" * 127)).write_bytes(b"")
        browser = Browser()
        self.addCleanup(browser.close)
        browser.ask("/url", {"url": known["FILEGRID_WEB_URL"]})
        browser.wait_for_text("Log in")
        self.check_access(browser)
        browser.type_into("[name=access_key]", known["AWS_ACCESS_KEY_ID"])
        browser.type_into("[name=secret_key]", known["AWS_SECRET_ACCESS_KEY"] + "\n")
        browser.wait_for_text("This folder is empty.")

        browser.drop(folder)
        browser.wait_for_text("2 files uploaded.")
        browser.click("#entries a")
        browser.wait_for_text("<b>bold<b>.html")
        self.check_access(browser)
        browser.click("#entries .row a")
        browser.wait_for_text("<script>document.title = 'mine'</script>")
        browser.wait_for_text("chunk-2")
        self.check_access(browser)
        self.assertEqual(browser.run("return document.title"), "Files - FileGrid")
        browser.click("#sheet-close")

        browser.click("nav a[href='#grid']")
        browser.wait_for("document.querySelectorAll('#racks li[data-state=green]').length == 2")
        browser.wait_for_text("free for files with 2 replicas")
        self.check_access(browser)
        self.node("kill", "chunk-1")
        browser.wait_for("document.querySelector('#racks li[data-state=red]')", seconds=5)
        self.node("start", "chunk-1")
        browser.wait_for("!document.querySelector('#racks li[data-state=red]')")

        browser.click("nav a[href='#files/']")
        browser.click("#entries input")
        browser.click("#share")
        browser.click("#dialog-yes")
        browser.wait_for("document.querySelector('.told code')")
        self.check_access(browser)
        link = browser.run("return document.querySelector('.told code').textContent")
        trusted = ssl.create_default_context(cafile=known["AWS_CA_BUNDLE"])
        with urllib.request.urlopen(link, context=trusted, timeout=60) as answer:  # no account
            self.assertIn(b"&lt;b&gt;bold&lt;b&gt;.html", answer.read())
        browser.click("#dialog-yes")
        browser.click("#remove")
        browser.click("#dialog-yes")
        browser.wait_for_text("This folder is empty.")
        browser.click("nav a[href='#trash']")
        browser.wait_for_text("/papers")
        self.check_access(browser)
        browser.click("#trashed button")
        browser.wait_for_text("was restored")
        browser.click("nav a[href='#access']")
        browser.wait_for_text("There are no grants yet")
        self.check_access(browser)
        self.assertEqual(self.filegrid("ls", "/"), "papers\n")
        # each dialog gets its own answer
        self.assertEqual(browser.run(TWO_QUESTIONS), [True, False])
        self.check_restore_replaced(browser)
        self.check_long_folder(browser)

    def check_restore_replaced(self, browser: Browser) -> None:
        """A replaced file is restored beside the current one, or in its place."""
        put = "await fetch('/page/files/a.txt', {method: 'PUT', body: arguments[0]})"
        get = "return (await fetch(`/page/files/${arguments[0]}`)).text()"
        for version in ("first", "second", "third"):
            browser.run(put, version)
        browser.click("nav a[href='#trash']")
        for choice, name, version in (
            ("replace", "a.txt", "second"),
            ("both", "a (restored).txt", "third"),
        ):
            browser.wait_for_text("/a.txt")
            browser.click("#trashed button")
            browser.click(f"option[value={choice}]")
            self.check_access(browser)
            browser.click("#dialog-yes")
            browser.wait_for_text(f"/{name} was restored")
            self.assertEqual(browser.run(get, name), version)

    def check_long_folder(self, browser: Browser) -> None:
        """Check that a folder of 100,000 files loads quickly and renders only the visible rows."""
        browser.run(LONG_FOLDER)
        browser.wait_for_text("photo-000000")
        browser.run("scrollTo(0, document.body.scrollHeight)")
        browser.wait_for_text("photo-000999")
        browser.run("window.isAway = true; scrollTo(0, document.body.scrollHeight)")
        browser.wait_for_text("Try again")  # the listing must not look complete
        browser.run("window.isAway = false")
        browser.click("#more")
        browser.wait_for_text("Show more")
        self.assertLess(browser.run("return document.querySelectorAll('.row').length"), 400)
        browser.type_into("#find", "photo-0777")
        browser.wait_for_text("photo-077700")

    def check_access(self, browser: Browser) -> None:
        """Check that axe-core finds no serious or critical accessibility violations."""
        axe = (Path(axe_core_python.__file__).parent / "axe.min.js").read_text()
        found = browser.run(
            f"if (!window.axe) {{{axe}}}"
            "const found = await axe.run({runOnly: ['wcag2a', 'wcag2aa', 'best-practice']});"
            "return found.violations.map(({id, impact, nodes}) => [impact, id, nodes[0].html])"
        )
        self.assertEqual([one for one in found if one[0] in ("serious", "critical")], [])
