name: Packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  # Nothing is signed or published here: see docs/releasing.md.
  packages:
    uses: ./.github/workflows/run.yml
    with:
      command: make dist
      artifact: packages
      path: target/packages
