# Symbolon. `make help` lists what there is.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory

# rustup puts cargo here, and not every shell knows.
export PATH := $(PATH):$(or $(CARGO_HOME),$(HOME)/.cargo)/bin
# Flags and directories come from .cargo/config.toml alone: others would rebuild every dependency.
unexport RUSTFLAGS RUSTDOCFLAGS CARGO_ENCODED_RUSTFLAGS CARGO_ENCODED_RUSTDOCFLAGS CARGO_BUILD_RUSTFLAGS
unexport CARGO_INCREMENTAL CARGO_TARGET_DIR CARGO_BUILD_TARGET_DIR CARGO_BUILD_BUILD_DIR CARGO_BUILD_TARGET

PROGRAMS := --bin symbolond --bin symbolon --bin symbolon-agent --bin age-plugin-symbolon --lib
# Development builds select the whole workspace, so that they all resolve the same features. Shipped builds leave the tests' out.
DEVELOPMENT := --locked --workspace
SHIPPED := --locked -p symbolon-node -p symbolon-client -p symbolon-agent -p symbolon-pkcs11 --features jemalloc

PREFIX ?= /usr/local
DESTDIR ?=
CRATE ?= protocol
MINUTES ?= 60
BENCH_PROFILE ?= release
FUZZ_SECONDS ?= 180
SEED ?= 1
COUNT ?= 100
SHARD ?= 0/1

.PHONY: help setup demo build quick test long interop ci soak fuzz mutants constant-time compat lint bench doc book dist install uninstall clean

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-13s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

setup: ## install missing build tools, and a prebuilt RocksDB where micromamba or conda is on PATH
	@scripts/setup.sh

demo: ## build into target/debug, then sign with a 3-of-5 key while nodes fail and return
	@scripts/demo.sh --plan
	@scripts/setup.sh
	@cargo build $(DEVELOPMENT) --exclude sim --exclude symbolon-tests $(PROGRAMS)
	@scripts/demo.sh

build: setup ## optimised programs, into target/release
	@cargo build --release $(SHIPPED)

quick: setup ## one crate's unit tests: CRATE=protocol, and TESTS=FILTER to narrow them
	@cargo test --locked -p symbolon-features -p $(if $(filter sim,$(CRATE)),sim,symbolon-$(CRATE)) \
	  $(if $(filter agent,$(CRATE)),--bin symbolon-agent,--lib) $(if $(filter client,$(CRATE)),--bin symbolon) $(TESTS)

test: ## every test but the long ones; TESTS="--test e2e shares::" selects some
	@scripts/test.sh $(TESTS)

long: ## the long tests: containers, outside test suites, heavy simulations
	@SYMBOLON_REQUIRE=$${SYMBOLON_REQUIRE-docker,disk,clock,interop,memory} scripts/test.sh --long

interop: setup ## the agent with real clients, Vault and Kubernetes; TESTS="-k kubernetes" selects some
	@cargo build $(DEVELOPMENT) $(PROGRAMS)
	@scripts/interop.sh --install-long
	@scripts/interop.sh --all --numprocesses 2 $(TESTS)

ci: ## what continuous integration runs
	@.ci/run

soak: setup ## the simulations at full size (3,000 seeds, every crash point), 100 model seeds, then new seeds of each level for MINUTES=60
	@cargo build $(DEVELOPMENT) $(PROGRAMS)
	@SYMBOLON_MODEL_SEEDS=0:100 scripts/interop.sh --all --numprocesses 3 --dist load tests/interop/model
	@SYMBOLON_SCALE=soak cargo test $(DEVELOPMENT) --test levels
	@target/debug/sim --minutes $(MINUTES)
	@target/debug/sim --level b --minutes $(MINUTES)

fuzz: setup ## fuzz each parser for FUZZ_SECONDS=180; TARGETS="x509 dotenv" selects some
	@scripts/fuzz.sh $(FUZZ_SECONDS) $(TARGETS)

mutants: setup ## test COUNT=100 random mutants of the core, drawn by SEED=1; SHARD=0/2 takes half; an interrupted run continues
	@scripts/setup-tests.sh
	@scripts/mutants.sh $(SEED) $(COUNT) $(SHARD)

constant-time: setup ## check under valgrind that no branch or address depends on a secret
	@scripts/constant-time.sh

compat: setup ## check against every release: rolling upgrade, its client and agent, the libraries' API
	@cargo build $(DEVELOPMENT) $(PROGRAMS) --bin seed-primes
	@scripts/compat.sh

lint: setup ## formatting and clippy
	@cargo fmt --all --check
	@cargo clippy $(DEVELOPMENT) --all-targets -- -D warnings

bench: setup ## measure clusters on loopback; BENCH_PROFILE=dist optimises as the packages are
	@$(if $(filter dist,$(BENCH_PROFILE)),ROCKSDB_COMPILE=1) cargo build --profile $(BENCH_PROFILE) $(SHIPPED) -p symbolon-tests -p symbolon-dkls -p symbolon-mithril
	@scripts/interop.sh --install
	@SYMBOLON_BIN=$(CURDIR)/target/$(BENCH_PROFILE) scripts/bench/all.sh

doc: setup ## the documentation of the crates, into target/doc
	@cargo doc $(DEVELOPMENT) --no-deps
	@echo "open target/doc/symbolon_client/index.html"

book: ## the manual as a site with search, into target/book
	@scripts/book.sh
	@echo "open target/book/index.html"

dist: ## a self-contained .deb and tarball, into target/packages; compiles RocksDB
	@SYMBOLON_REQUIRE=deb scripts/setup.sh
	@scripts/dist.sh $(SHIPPED)

install: ## programs, the manual, man pages, completions and the systemd units, under PREFIX (/usr/local); `make build` first
	@DESTDIR="$(DESTDIR)" scripts/install.sh target/release "$(PREFIX)"
	@echo "installed under $(DESTDIR)$(PREFIX). For a node, as root:"
	@echo "  systemd-sysusers $(PREFIX)/lib/sysusers.d/symbolon.conf     (or: useradd --system --shell /usr/sbin/nologin symbolon)"
	@echo "  systemctl daemon-reload"
	@echo "then docs/operating/deploy.md: symbolond init, genesis and join"

uninstall: ## remove what install added; a node's data and the user stay
	@rm -rf "$(DESTDIR)$(PREFIX)"/{bin/{symbolond,symbolon,symbolon-agent,symbolon-demo,age-plugin-symbolon},lib/{symbolon,libsymbolon_pkcs11.so},share/{,doc/}symbolon} \
	  "$(DESTDIR)$(PREFIX)"/lib/{systemd/system/{symbolond,symbolon-agent,symbolon-backup}.service,sysusers.d/symbolon.conf} \
	  "$(DESTDIR)$(PREFIX)"/share/{man/man1/symbolon{,-*}.1,bash-completion/completions/symbolon} \
	  "$(DESTDIR)$(PREFIX)"/share/{zsh/site-functions/_symbolon,fish/vendor_completions.d/symbolon.fish}
	@echo "removed from $(DESTDIR)$(PREFIX); the data of a node (/var/lib/symbolon) and the user symbolon are left alone"

clean: ## remove target/; compiled dependencies stay in the shared build directory, which `cargo clean` removes
	@rm -rf target
