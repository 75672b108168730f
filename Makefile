# `make demo` needs the Rust toolchain and nothing else. `make test` lists what it installs before it does.
CARGO ?= cargo
export CARGO_TARGET_DIR ?= $(CURDIR)/target

.PHONY: help build demo check test lint fmt docs site bench soak simulate fuzz

help:
	@echo "make demo    build, then play an incident: a region dies, its service moves, the region comes back"
	@echo "make check   the quick check: format, clippy, the unit tests of the core, some seeds"
	@echo "make test    all tests (installs boto3 and pytest into a Python venv under the target directory)"
	@echo "make lint    formatting, clippy, dependency rules"
	@echo "make docs    regenerates the references for the manifest, commands, configuration and metrics"
	@echo "make site    builds the searchable manual (installs MkDocs into a Python venv under the target directory)"
	@echo "make bench   speed, as ratios to a peer or a physical floor of the same run"
	@echo "make simulate SEED=n   one seed of the core simulator, the same bytes each time; SEEDS=n: so many, and one JSON object"
	@echo "make fuzz MINUTES=m TARGET=t   searches for bytes that break a decoder, guided by the code they reach (docs/internals/testing.md)"
	@echo "make soak    the suites that are too long for every change"

build:
	$(CARGO) build --locked --workspace --bins

# rustc is quicker with huge pages, and aws-lc's measurement of clock jitter takes long to compile and to start.
demo:
	MALLOC_CONF=thp:always AWS_LC_SYS_NO_JITTER_ENTROPY=1 \
	  $(CARGO) build --locked --profile demo $(addprefix -p ,mesh-demo meshctl mesh-coordinator mesh-agent mesh-double)
	$(CARGO_TARGET_DIR)/demo/mesh-demo --scenario incident

check:
	./tests/check.sh

test:
	./tests/run.sh

lint:
	./tests/lint.sh

fmt:
	$(CARGO) fmt --all

docs: build
	MESH_BLESS=1 $(CARGO) test --locked --quiet -p mesh-manifest --test manifest the_tables_of_the_manual
	./docs/generate.py $(CARGO_TARGET_DIR)/debug

site:
	./docs/site.sh

bench: build
	./tests/bench.sh

# TARGET: one target or several; without it each one in turn. MINUTES: for each.
MINUTES ?= 1
fuzz:
	./tests/fuzz.sh "$(MINUTES)" $(TARGET)

soak: build
	./tests/soak.sh

# SEED=n: one seed, ending with its trace. SEEDS=n: seeds 1 to n, ending with one JSON object; PLANTED=m searches for each
# planted bug in m seeds as well.
SEEDS ?= 100
PLANTED ?= 0
simulate:
	@$(CARGO) build --locked --release --quiet -p mesh-sim
ifdef SEED
	@$(CARGO_TARGET_DIR)/release/mesh-sim run $(SEED)
else
	@$(CARGO_TARGET_DIR)/release/mesh-sim swarm --seeds $(SEEDS) --planted $(PLANTED)
endif
