# Shepherd. `make help` lists the targets.

GO      ?= go
PREFIX  ?= /usr/local
DESTDIR ?=

BIN     ?= bin
PROGRAMS = shepherd sheepctl shepherd-shim shepherd-dns

DIST    = dist
TARGETS = linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64

# Go records the git tag or commit as the version, except in a git worktree. VERSION=v1.2.3 overrides it.
VERSION  =
WIRE     = github.com/shepherd-project/shepherd/api/wire
CHECKOUT = $(shell [ -f .git ] && TZ=UTC git log -1 --date=format-local:%Y%m%d%H%M%S --format=v0.0.0-%cd-%H$$(git diff --quiet HEAD || echo +dirty))
# GOFLAGS may turn that off, as build images often do. If git cannot read the checkout, the flag would fail the build.
VCS      = $(shell [ -d .git ] && git rev-parse HEAD >/dev/null 2>&1 && echo -buildvcs=true)
LDFLAGS  = -s -w -X $(WIRE).linkedVersion=$(VERSION) -X $(WIRE).linkedCheckout=$(CHECKOUT)
# gRPC's trace page executes templates, which makes the linker keep every exported method.
TAGS     = grpcnotrace
# The linker drops debug information. client-go's generated code rarely runs, and compiles a third faster without inlining.
GCFLAGS  = -gcflags=all=-dwarf=false $(foreach p,applyconfigurations informers kubernetes listers,'-gcflags=k8s.io/client-go/$p/...=-dwarf=false -l')
# A build with other flags would compile every package again.
COMPILE  = -trimpath -tags $(TAGS) $(GCFLAGS)
# Installing into DESTDIR needs no root. sudo clears the environment, so variables come after it.
SUDO     = $(if $(DESTDIR),,$(shell [ "$$(id -u)" = 0 ] || echo sudo))

.PHONY: help build dist image test test-all release-check demo soak lint bench fmt install uninstall

help: ## List the targets
	@awk -F':.*## ' '/^[a-z-]+:.*## / {printf "  %-14s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## Build the static programs in bin
	@echo '$(VERSION)' | grep -Eqx '(v[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.]+)?)?' || { echo 'VERSION must look like v1.2.3 or v1.2.3-rc.1' >&2; exit 2; }
	@mkdir -p $(BIN)
	CGO_ENABLED=0 GOGC=$${GOGC:-400} $(GO) build $(COMPILE) $(VCS) -ldflags '$(LDFLAGS)' -o $(BIN)/ $(addprefix ./cmd/,$(PROGRAMS))

dist: ## Build archives, deb, rpm and checksums in dist; TARGETS=linux/amd64 builds one platform
	@GO=$(GO) MAKE=$(MAKE) scripts/tools/dist/run '$(DIST)' $(TARGETS)

image: ## Pack a small web server for x86-64 and arm64 into dist/web.tar, without a registry
	for arch in amd64 arm64; do \
		CGO_ENABLED=0 GOOS=linux GOARCH=$$arch $(GO) build $(COMPILE) -ldflags '-s -w' -o '$(DIST)'/$$arch/web ./scripts/internal/webapp || exit; \
	done
	CGO_ENABLED=0 $(GO) run $(COMPILE) ./scripts/tools/mkimage -o '$(DIST)/web.tar' -ref demo/web:1 '$(DIST)/amd64/web' '$(DIST)/arm64/web'

test: ## Run the short tests; they need only Go, and those that need root run only as root
	@GO=$(GO) scripts/test $(TESTFLAGS)

test-all: ## Run the slow tests too, as root; continues an interrupted or failed run
	@GO=$(GO) scripts/test -all $(TESTFLAGS)

release-check: ## Run test-all and the long scenarios on a clean work tree, as root; TESTFLAGS=-list shows the parts
	@GO=$(GO) scripts/test -release $(TESTFLAGS)

demo: ## Show a cluster of five machines that loses its leader and its power
	@GO=$(GO) scripts/demo.sh

soak: ## Search for faults with fresh seeds, fuzzing and mutations; blocks nothing
	@GO=$(GO) scripts/soak

lint: ## Check formatting, vet, staticcheck and the import edges
	@GO=$(GO) scripts/lint

bench: ## Run the benchmarks, compared with other systems
	@GO=$(GO) scripts/bench

fmt: ## Format the code
	@GO=$(GO) scripts/format -w

install: build ## Install programs and systemd units under PREFIX (default /usr/local)
	@$(SUDO) env DESTDIR='$(DESTDIR)' PREFIX='$(PREFIX)' scripts/install

uninstall: ## Remove the installed programs and units; data stays
	@$(SUDO) env DESTDIR='$(DESTDIR)' PREFIX='$(PREFIX)' scripts/uninstall
