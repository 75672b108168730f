#!/usr/bin/env bash
# The Python suites of `make test`, one after the other. Fails if any of them does.
# usage: tests/python.sh VENV PROGRAMS
set -euo pipefail
cd "$(dirname "$0")/.."
python=$1/bin/python
export MESH_BINARIES=$2 MESH_DOUBLE=$2/mesh-double
status=0

for suite in moto boto3 deploy; do
  "$python" -m pytest -q -p no:cacheprovider "tests/$suite" || status=1
done
# The tables of AWS's facts against the service models that boto3 has.
"$python" tests/facts.py "$("$python" -c 'import sysconfig; print(sysconfig.get_path("purelib"))')" || status=1
"$python" docs/generate.py --check "$MESH_BINARIES" || status=1
exit "$status"
