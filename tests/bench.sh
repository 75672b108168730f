#!/usr/bin/env bash
# One JSON line a figure, each beside a peer or a floor of the same run; docs/internals/benchmarks.md explains what they mean.
#   tests/bench.sh [commit] [leader_kill] [footprint] [run_overhead] [reprotect_overhead] [false_failovers] [many_agents] [switchover_gap] [switchover_pooled] [region_loss] [region_loss_fastest] [fence_reopened] [outage_page] [incident] [names] [aws_events] [patroni] [copy] [cutover_pause] [page]   default: all
# The peer is Debian's etcd: `apt-get install etcd-server`. fsyncs are counted with perf: `apt-get install linux-perf`.
# Without them the figures come without the peer or the count, and the line reports that. The mesh runs as release builds, which
# are built here first.
# region_loss and switchover_gap need PostgreSQL, root and TUN devices; RUNS, RTT, LEADER and SIDE_BY_SIDE choose their runs,
# BUILT names a directory with all programs, built already, such as the static ones: then nothing is built for them.
# incident: PROGRAMS names a directory with other builds of the three programs, as those of an earlier commit.
# BASELINE names such a directory for switchover_gap, region_loss, fence_reopened and outage_page: they measure both builds in turns.
# switchover_pooled also needs PgBouncer; RUNS and FENCE (demote,connection-limit) choose its moves.
# fence_reopened and outage_page also need Knot DNS.
# PRESET=fastest: region_loss and false_failovers with the times of that preset of the manifest.
# names has BIND, Knot DNS and PowerDNS beside it: `apt-get install bind9 knot pdns-server pdns-backend-sqlite3 sqlite3`.
# BUILD=debug takes the debug builds. patroni needs Debian's patroni; its runs are RUNS_PATRONI.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-$PWD/target}
benches=${*:-commit leader_kill footprint run_overhead reprotect_overhead false_failovers many_agents switchover_gap switchover_pooled region_loss region_loss_fastest fence_reopened outage_page incident names aws_events patroni copy cutover_pause page}
build=${BUILD:-release}
skipped=0

built=$(realpath -m "${BUILT:-$target/$build}")

build_programs() {
  [ -z "${BUILT:-}" ] || return 0
  local options=(--locked -p mesh-coordinator -p mesh-agent -p meshctl -p mesh-demo -p mesh-bench -p mesh-wan -p mesh-double)
  [ "$build" = debug ] || options+=(--release)
  cargo build "${options[@]}"
}

# The Python benches use the venv of `make test`.
install_venv() {
  [ -x "$target/venv/bin/python" ] || python3 -m venv "$target/venv"
  "$target/venv/bin/python" -m pip install --quiet --disable-pip-version-check -r tests/moto/requirements.txt
}

python_with_boto3() {
  install_venv
  MESH_BINARIES="$built" MESH_DOUBLE="$built/mesh-double" timeout 3600 "$target/venv/bin/python" "$@"
}

# Noise in the core simulator that must move nothing: EPISODES, a million by default.
false_failovers() {
  cargo build --locked --release -p mesh-sim
  local options=(--episodes "${EPISODES:-1000000}")
  [ "${PRESET:-}" != fastest ] || options+=(--fastest)
  "$target/release/mesh-sim" noise "${options[@]}"
}

# Prints a directory with the programs of BASELINE. Its coordinator starts without `accepted_risks`, which older ones refuse.
baseline() {
  local from directory=$target/bench/baseline
  from=$(realpath "$BASELINE")
  mkdir -p "$directory"
  ln -sf "$from/meshctl" "$from/mesh-agent" "$directory"
  printf '#!/bin/sh\nsed -i /^accepted_risks/d "$2"\nexec "%s" "$@"\n' "$from/mesh-coordinator" >"$directory/mesh-coordinator"
  chmod +x "$directory/mesh-coordinator"
  echo "$directory"
}

mesh_bench() {
  local status=0
  build_programs
  # A killed bench must not leave its processes: they end with it.
  timeout "${BENCH_MAX:-7200}" "$built/mesh-bench" --programs "${PROGRAMS:-$built}" --double "$built/mesh-double" \
    ${BASELINE:+--baseline "$(baseline)"} --scratch "$target/bench" "$@" || status=$?
  rm -rf "$target/bench"
  return "$status"
}

region_loss() {
  mesh_bench region-loss --runs "${RUNS:-30}" --rtt "${RTT:-60,100,150}" --leader "${LEADER:-elsewhere,lost}" \
    --side-by-side "${SIDE_BY_SIDE:-4}" ${PRESET:+--preset "$PRESET"} ${EACH:+--each}
}

switchover_gap() {
  mesh_bench switchover-gap --runs "${RUNS:-10}" --rtt "${RTT:-0,60,100,150}" ${EACH:+--each}
}

aws_events() {
  build_programs
  python_with_boto3 tests/bench/aws_events.py --seconds "${SECONDS_EACH:-30}"
}

# A table and a bucket: ITEMS, OBJECTS, ROUNDS.
copy() {
  build_programs
  python_with_boto3 tests/bench/copies.py --items "${ITEMS:-100000}" --objects "${OBJECTS:-10000}" --rounds "${ROUNDS:-3}"
}

# A whole migration of ITEMS items and a tenth as many objects, under an application that writes: one line for each of RUNS.
cutover_pause() {
  build_programs
  install_venv
  for _ in $(seq 1 "${RUNS:-3}"); do
    MESH_VENV=$(realpath "$target/venv") MESH_BINARIES=$built MIGRATION_KILLS=0 COPY_ITEMS=${ITEMS:-100000} \
      timeout 3600 cargo test --locked -p mesh-suite --test all -- --nocapture migrations::no_acknowledged_write | grep '^{.*"cutover_pause"'
  done
}

# The web page with SERVICES services, in Debian's chromium-driver.
page() {
  if ! command -v chromedriver >/dev/null; then
    echo "bench: chromedriver is not installed, the web page is skipped (apt-get install chromium-driver)" >&2
    skipped=$((skipped + 1))
    return
  fi
  build_programs
  MESH_BINARIES="$built" timeout 3600 python3 tests/bench/page.py --services "${SERVICES:-1000}" --loads "${RUNS:-15}"
}

# The wall time of the demo's failover beside the time that the provider itself needed in the same run.
run_overhead() {
  local runs=${RUNS:-5} lines
  build_programs
  lines=$(mktemp)
  for _ in $(seq 1 "$runs"); do
    timeout 300 "$built/mesh-demo" --scenario failover --json 2>/dev/null >>"$lines"
  done
  python3 - "$lines" <<'PY'
import json, statistics, sys

runs = [json.loads(line) for line in open(sys.argv[1]) if line.strip()]
if not runs or not all(run["passed"] for run in runs):
    sys.exit("a run failed: " + json.dumps([run["failures"] for run in runs]))
overhead = statistics.median(run["overhead_ms"] for run in runs)
floor = statistics.median(run["provider_ms"] for run in runs)
wall = statistics.median(run["run_ms"] for run in runs)
print(json.dumps({
    "bench": "run_overhead", "value": overhead, "unit": "ms", "peer": "the provider's own time in the same runs",
    "peer_value": floor, "ratio": round(wall / floor, 3) if floor else None, "runs": len(runs),
    "all": [run["overhead_ms"] for run in runs],
}))
PY
  rm -rf "$lines"
}

if ! command -v etcd >/dev/null; then
  echo "bench: etcd is not installed, its figures are skipped (apt-get install etcd-server)" >&2
  skipped=$((skipped + 1))
fi
if ! command -v perf >/dev/null; then
  echo "bench: perf is not installed, fsyncs are not counted (apt-get install linux-perf)" >&2
  skipped=$((skipped + 1))
fi
for bench in $benches; do
  case $bench in
    commit) mesh_bench commit ;;
    leader_kill) mesh_bench leader-kill ;;
    footprint) mesh_bench footprint ;;
    false_failovers) false_failovers ;;
    incident) mesh_bench incident --runs "${RUNS:-5}" ;;
    # Sizes: AGENTS=3,300. Each agent is a connection and an open file of two processes: ulimit -Hn above the largest.
    many_agents) mesh_bench many-agents --agents "${AGENTS:-3,100,1000,10000}" ;;
    run_overhead) run_overhead ;;
    reprotect_overhead) mesh_bench reprotect-overhead --runs "${RUNS:-5}" ;;
    names) mesh_bench names --changes "${RUNS:-20}" ;;
    aws_events) aws_events ;;
    copy) copy ;;
    cutover_pause) cutover_pause ;;
    page) page ;;
    region_loss) region_loss ;;
    region_loss_fastest) PRESET=fastest RTT=${RTT:-60} region_loss ;;
    switchover_gap) switchover_gap ;;
    switchover_pooled) mesh_bench switchover-pooled --runs "${RUNS:-100}" --fence "${FENCE:-demote,connection-limit}" ;;
    fence_reopened) mesh_bench fence-reopened --runs "${RUNS:-5}" ;;
    outage_page) mesh_bench outage-page --runs "${RUNS:-5}" ;;
    patroni) /usr/bin/python3 tests/bench/patroni.py --runs "${RUNS_PATRONI:-5}" ;;
    *) echo "bench: no bench is named $bench" >&2; exit 2 ;;
  esac
done
echo "bench: $skipped skipped" >&2
