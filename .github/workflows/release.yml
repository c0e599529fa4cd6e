# Publishes the packages of a tag such as v0.2.0 as a draft release.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  # The clients of a release download the packages for servers from here.
  FLEET_RELEASE_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download

jobs:
  package:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The compiler of scripts/profiles, on the oldest supported system: the programs need at least its glibc.
    container: rust:1.95.0-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD"
      - name: Check that the tag is the version
        run: grep -Fqx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Check that the compiler has a stored profile
        if: runner.arch == 'X64'
        shell: bash
        run: source scripts/release.sh && ls "scripts/profiles/$(profile_name)"
      - run: ./dev package
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.runner }}
          path: dist

  client:
    runs-on: macos-latest
    steps:
      - uses: actions/checkout@v4
      - run: rustup default 1.95.0
      - run: cargo build --locked --release --package fleet-client
      - name: Pack the client
        run: |
          name=fleet-${GITHUB_REF_NAME#v}-macos-$(uname -m)
          mkdir "$name" dist
          cp target/release/fleet LICENSE "$name"
          scripts/libraries.py licences > "$name/THIRD-PARTY-LICENSES"
          tar -czf "dist/$name.tar.gz" "$name"
          cd dist && shasum -a 256 fleet* > SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: dist-macos
          path: dist

  publish:
    needs: [package, client]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          for directory in dist-*; do (cd "$directory" && sha256sum --check SHA256SUMS); done
          cat dist-*/SHA256SUMS > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." SHA256SUMS dist-*/fleet*
