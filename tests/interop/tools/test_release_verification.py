"""The command that verifies a download, as the page on releasing has it."""

import subprocess

import pytest

from harness import ROOT

RELEASE = """
ssh-keygen -q -t ed25519 -N '' -f key
echo "releases $(cat key.pub)" >allowed_signers
mkdir -p target/packages && cd target/packages
echo 1 >symbolon_1.deb && echo 2 >symbolon-1.tar.gz && sha256sum symbolon* >SHA256SUMS
ssh-keygen -Y sign -f ../../key -n symbolon-release SHA256SUMS
"""
CHANGES = {
    "true": True,
    "rm symbolon-1.tar.gz": True,
    "echo >>symbolon_1.deb": False,
    "echo >>symbolon_1.deb && mv symbolon_1.deb symbolon_2.deb": False,
    "echo >>symbolon_1.deb && sha256sum symbolon* >SHA256SUMS": False,
    "rm symbolon*": False,
}


@pytest.mark.parametrize("change", CHANGES)
def test_only_signed_packages_verify(tmp_path, require, change):
    require("ssh-keygen")
    blocks = (ROOT / "docs/releasing.md").read_text().split("```")
    [verify] = [block.removeprefix("sh") for block in blocks if "ssh-keygen -Y verify" in block]
    subprocess.run(["bash", "-ec", RELEASE + change], cwd=tmp_path, check=True)
    status = subprocess.run(["sh", "-c", verify], cwd=tmp_path / "target/packages", check=False).returncode
    assert (status == 0) == CHANGES[change]
