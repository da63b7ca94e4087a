"""One tab of a headless Chromium, driven through its DevTools pipe."""

import json
import os
import signal
import socket
import subprocess
from contextlib import contextmanager, suppress
from itertools import count
from urllib.parse import urlsplit

from harness import PATIENCE_SECONDS, wait_for

CHROMIUM = [
    *("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run"),
    *("--disable-background-networking", "--disable-component-update", "--disable-extensions", "--no-proxy-server"),
    *("--password-store=basic", "--remote-debugging-pipe"),
    "--host-resolver-rules=MAP localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]
# Chromium reads commands from descriptor 3 and answers on 4.
WITH_PIPE = ["sh", "-c", 'exec "$@" 3<&0 4>&0 </dev/null', "sh"]


class Browser:
    """Leaving its `with` block kills it. `events` holds what the tab has reported."""

    def __init__(self, home):
        self.events, self._ids, self._unread, self._session = [], count(1), b"", {}
        self._pipe, theirs = socket.socketpair()
        self._pipe.settimeout(PATIENCE_SECONDS)
        env = {"HOME": str(home), "DBUS_SESSION_BUS_ADDRESS": "disabled:", "DBUS_SYSTEM_BUS_ADDRESS": "disabled:"}
        command = [*WITH_PIPE, *CHROMIUM, f"--user-data-dir={home / 'profile'}", "about:blank"]
        with theirs, (home / "log").open("wb") as log:
            self._process = subprocess.Popen(
                command, stdin=theirs, stdout=log, stderr=log, env={**os.environ, **env}, start_new_session=True
            )

    def __enter__(self):
        try:
            tab = self.call("Target.createTarget", url="about:blank")
            self._session = self.call("Target.attachToTarget", flatten=True, **tab)
            for domain in ("Page", "Network", "Log", "Runtime"):
                self.call(f"{domain}.enable")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._pipe.close()

    def _receive(self):
        while b"\0" not in self._unread:
            more = self._pipe.recv(1 << 16)
            assert more, "Chromium has ended"
            self._unread += more
        text, self._unread = self._unread.split(b"\0", 1)
        message = json.loads(text)
        if "method" in message:
            self.events.append(message)
        return message

    def call(self, method, **params):
        number = next(self._ids)
        self._pipe.sendall(json.dumps({"id": number, "method": method, "params": params, **self._session}).encode())
        self._pipe.sendall(b"\0")
        while (message := self._receive()).get("id") != number:
            pass
        assert "error" not in message, message
        return message["result"]

    def reported(self, method):
        return [event["params"] for event in self.events if event["method"] == method]

    def evaluate(self, expression):
        answer = self.call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in answer, answer
        return answer["result"].get("value")

    def _load(self, action):
        """The console gives the cluster three seconds, which a busy machine can miss. A person would reload too."""
        self._load_once(action)
        for _ in range(2):
            if "Not available: " in self.text():
                self._load_once(lambda: self.call("Page.reload"))

    def _load_once(self, action):
        loads = len(self.reported("Page.loadEventFired"))
        action()
        while len(self.reported("Page.loadEventFired")) == loads:
            self._receive()

    @contextmanager
    def screen(self, width, height):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)
        try:
            yield
        finally:
            self.call("Emulation.clearDeviceMetricsOverride")

    def log_in(self, url, token):
        """Opens the overview. Chromium remembers the password for the origin."""
        self._origin = url
        self.visit(f"http://viewer:{token}@{urlsplit(url).netloc}/")

    def visit(self, url):
        self._load(lambda: self.call("Page.navigate", url=url))

    def open(self, path):
        self.visit(self._origin + path)

    def click(self, label):
        link = f"[...document.links].find(link => link.textContent === {json.dumps(label)})"
        self._load(lambda: self.evaluate(f"{link}.click()"))

    def search(self, **fields):
        """Submits the form with these fields, and the others empty."""
        inputs = "document.querySelectorAll('input:not([type=hidden]), select')"
        fill = f"for (const input of {inputs}) input.value = {json.dumps(fields)}[input.name]"
        self._load(lambda: self.evaluate(f"{fill} ?? ''; document.querySelector('button').click()"))

    def texts(self, selector):
        return self.evaluate(f"[...document.querySelectorAll({json.dumps(selector)})].map(node => node.textContent)")

    def text(self):
        return self.evaluate("document.body.innerText")

    def rows(self, heading=None):
        """The table of the section with this heading, or of the first, as dictionaries from column to text."""
        table = self.evaluate(f"""(heading => {{
            const sections = [...document.querySelectorAll('section')];
            const section = sections.find(one => !heading || one.querySelector('h2')?.textContent === heading);
            return [...section.querySelectorAll('tr')].map(row => [...row.cells].map(cell => cell.textContent));
        }})({json.dumps(heading)})""")
        return [dict(zip(table[0], row, strict=True)) for row in table[1:]]

    def facts(self):
        """The labelled values of the page."""
        return dict(zip(self.texts("dt"), self.texts("dd"), strict=True))

    def column(self, name, heading=None):
        return [row[name] for row in self.rows(heading)]

    def reload_until(self, path, text):
        wait_for(f"{path} to show {text!r}", lambda: self.open(path) or text in self.text(), interval=0.2)
