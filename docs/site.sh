#!/usr/bin/env bash
# Builds the manual into the target directory, and fails on a broken link or anchor. Exit code 77: MkDocs cannot be installed.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-$PWD/target}
venv=$target/mkdocs-venv
if ! cmp -s docs/requirements.txt "$venv/requirements.txt"; then
  echo "installing MkDocs into $venv"
  { python3 -m venv "$venv" && "$venv/bin/pip" install --quiet -r docs/requirements.txt; } || exit 77
  cp docs/requirements.txt "$venv/"
fi
"$venv/bin/mkdocs" build --site-dir "$target/site"
