# shellcheck shell=bash disable=SC2034
# Sourced from the repository's root: where tests/install.sh puts Patroni and PostgreSQL 18.
# Root runs them as the user postgres, who may not be able to read the target directory.
if [ "$(id -u)" = 0 ]; then
  servers=/opt/mesh-tests
else
  servers=$(realpath -m "${CARGO_TARGET_DIR:-target}/servers")
fi
export MESH_PATRONI_BIN=${MESH_PATRONI_BIN:-$servers/patroni/bin}
postgres_18_bin=${MESH_POSTGRES_18_BIN:-$servers/postgresql-18/bin}
