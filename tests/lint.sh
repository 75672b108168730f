#!/usr/bin/env bash
# Formatting, clippy, and the rules that no compiler checks. --no-clippy is for .ci/run, whose build runs clippy.
set -euo pipefail
cd "$(dirname "$0")/.."
cargo fmt --all --check
(cd tests/whole && cargo fmt --check -p mesh-whole -p validit)
if [ "${1:-}" != --no-clippy ]; then
  cargo clippy --locked --workspace --all-targets -- -D warnings
  # Its features differ, so that everything beneath is checked a second time.
  (
    cd tests/whole
    export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-../../target}/whole"
    cargo clippy --locked -p mesh-whole -p validit --lib --bins --tests -- -D warnings
  )
fi

fail=0
complain() { echo "lint: $*" >&2; fail=1; }

# The core decides and does nothing else; clippy.toml bans the calls, this the dependencies.
allowed='^(mesh-(core|kind-specs|model)|hex|schemars|serde|serde_json|thiserror)$'
while read -r dependency; do
  [[ $dependency =~ $allowed ]] || complain "a pure crate depends on $dependency: it may use std, hex, schemars, serde, serde_json and thiserror only"
done < <(cargo tree --locked -p mesh-core -p mesh-kind-specs -p mesh-model -e normal --depth 1 --prefix none | grep . | cut -d' ' -f1)

# One module names openraft, one sled, one each SDK.
grep -rlE '\bopenraft::' --include='*.rs' coordinator agent cli crates proto | grep -vE '^coordinator/(src|tests/all)/(consensus|store|raft)' &&
  complain "openraft is named outside the consensus and store modules"
grep -rlE '\bsled::' --include='*.rs' coordinator agent cli crates proto | grep -vE '^coordinator/(src|tests/all)/(store|raft)' &&
  complain "sled is named outside the store"
grep -rlE '\baws_sdk_' --include='*.rs' coordinator agent cli proto crates/core crates/provider-api crates/runtime crates/manifest &&
  complain "an AWS SDK is named outside crates/providers, crates/kinds and crates/copy"
cargo tree --locked -p mesh-agent-lib -e normal --prefix none | grep -E '^(aws-sdk-|mesh-kinds |mesh-providers )' &&
  complain "the agent's library depends on a provider: it may use mesh-provider-api only"

tests/retired_words.sh || complain "a retired word: docs/concepts/glossary.md has the terms"
tests/cycles.py || complain "modules import each other: docs/architecture.md describes the layers"

# One TLS provider, one HTTP stack.
for banned in ring openssl-sys native-tls; do
  if cargo tree --locked --workspace -e normal -i "$banned" >/dev/null 2>&1 &&
    [ -n "$(cargo tree --locked --workspace -e normal -i "$banned" 2>/dev/null)" ]; then
    complain "$banned is in the dependency tree"
  fi
done

git grep -nE '#\[ignore' -- '*.rs' && complain "an ignored test"
git grep -nE '\b(todo|unimplemented)!\(' -- '*.rs' && complain "an unfinished function"

skipped=0
docs/site.sh || case $? in
  77)
    echo "SKIPPED: the manual's link check (MkDocs cannot be installed)"
    skipped=$((skipped + 1))
    ;;
  *) complain "the manual does not build, or has a broken link" ;;
esac

if command -v cargo-deny >/dev/null; then
  cargo deny --offline check bans licenses sources
else
  echo "lint: cargo-deny is not installed, licence and source rules skipped (cargo install cargo-deny --locked)"
  skipped=$((skipped + 1))
fi
[ "$fail" = 0 ]
echo "lint: clean, $skipped skipped"
