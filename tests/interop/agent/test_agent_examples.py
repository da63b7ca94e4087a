"""Runs the Python examples of the README and docs/agent.md."""

import re
import sys

import pytest

from harness import ROOT, Agent, run


@pytest.mark.parametrize("page", ["README.md", "docs/agent.md"])
def test_every_example_prints_its_plaintext(page, own_cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    examples = re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    assert examples
    with Agent(own_cluster, tmp_path / "kms") as agent:
        addresses = {"8200": agent.vault, "8210": agent.aws, "8220": agent.gcp}
        for example in examples:
            moved = re.sub(r"http://127.0.0.1:(\d+)", lambda url: addresses[url[1]], example)
            done = run(sys.executable, "-c", moved, env={"AWS_SHARED_CREDENTIALS_FILE": "kms/aws-credentials"})
            assert done.stdout == "b'hello'\n"
