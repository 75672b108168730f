#!/usr/bin/env bash
# boto3: a client for us-west-2 takes its role's credentials from us-east-1, if another client was made for us-east-1 before.
#
# Expected: a client that was made for us-west-2 needs nothing of us-east-1.
# Happens:  the credentials belong to the session, and are asked for where the session's first client was made for, for as long
#           as the session lives. With a client for Route 53 first, and no region configured, that is the global endpoint.
# Seen:     2026-12-22, boto3 and botocore 1.45.6, in each of 3 runs:
#             first client: rds us-west-2      -> RDS in us-west-2 asks sts.us-west-2.amazonaws.com
#             first client: rds us-east-1      -> RDS in us-west-2 asks sts.us-east-1.amazonaws.com
#             first client: route53 (global)   -> RDS in us-west-2 asks sts.amazonaws.com
# Matters:  a failover script looks at the dead region first, and then gets no credentials for the healthy one. A program that has run for
#           a while fails when its credentials expire: by default within an hour of the region's death. Make a session for each region.
# The mesh: is not affected: its agents ask STS in their own region, whatever they call
#           (crates/kinds: a_role_is_taken_in_the_agents_own_region).
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv || { echo "cannot run: needs python3 with venv"; exit 2; }
venv/bin/pip install --quiet --no-cache-dir --no-compile --disable-pip-version-check boto3==1.45.6 botocore==1.45.6 || exit 2

cat >config <<'CONFIG'
[default]
role_arn = arn:aws:iam::123456789012:role/failover
source_profile = keys
[profile keys]
aws_access_key_id = EXAMPLE
aws_secret_access_key = EXAMPLE
CONFIG

# The clients reach nothing but a proxy of this script, which notes the name that they ask for.
env -i HOME="$dir" PATH="$PATH" AWS_CONFIG_FILE="$dir/config" AWS_MAX_ATTEMPTS=1 venv/bin/python - <<'PYTHON'
import os, socket, sys, threading

asked = []


def proxy(listener):
    while True:
        connection = listener.accept()[0]
        asked.append(connection.recv(4096).split()[1].decode().removesuffix(":443"))
        connection.sendall(b"HTTP/1.1 502 Bad Gateway\r\n\r\n")
        connection.close()


listener = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=proxy, args=(listener,), daemon=True).start()
os.environ["HTTPS_PROXY"] = f"http://127.0.0.1:{listener.getsockname()[1]}"

import boto3, botocore
from botocore.exceptions import ProxyConnectionError

print("boto3", boto3.__version__, "botocore", botocore.__version__)
expected = {
    ("rds", "us-west-2"): "sts.us-west-2.amazonaws.com",
    ("rds", "us-east-1"): "sts.us-east-1.amazonaws.com",
    ("route53", None): "sts.amazonaws.com",
}
changed = False
for (service, region), endpoint in expected.items():
    session = boto3.Session()
    session.client(service, region_name=region)  # makes no call
    west = session.client("rds", region_name="us-west-2")
    asked.clear()
    try:
        west.describe_db_instances()
    except ProxyConnectionError:
        pass
    first = f"{service} {region or '(global)'}"
    print(f"first client: {first:18} -> RDS in {west.meta.region_name} asks {' '.join(asked)}")
    changed |= asked != [endpoint]
if changed:
    sys.exit("CHANGED: expected " + ", ".join(expected.values()))
PYTHON
