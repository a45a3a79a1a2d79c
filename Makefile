# Every way to build, test and try Shoal. CI calls these targets and nothing else.

NODES   ?= 3
NODE    ?= 1
DURATION ?= 1h
FIRST   ?= 1000
VERSION ?= $(shell sh dist/version.sh)

# Every directory of cmd/ but internal is a program that is built, installed and packaged.
PROGRAMS = $(filter-out internal,$(notdir $(wildcard cmd/*)))

# What make packages builds.
TARGETS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64

# The tools are pinned Go modules, so they need no separate installation.
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
REVIVE      = github.com/mgechev/revive@v1.17.1
GOVULNCHECK = golang.org/x/vuln/cmd/govulncheck@v1.9.0
NFPM        = github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0

# Prerequisites besides Go, as COMMAND-OR-FILE:DEBIAN-PACKAGE.
PREREQS = runc:runc crun:crun nft:nftables ip:iproute2 busybox:busybox-static curl:curl docker-compose:docker-compose /usr/lib/python3/dist-packages/docker/__init__.py:python3-docker prometheus:prometheus iptables-nft:iptables ssh:openssh-client dig:bind9-dnsutils
PREREQS += /usr/lib/python3/dist-packages/botocore:python3-botocore zstd:zstd
PREREQS += restic:restic sqlite3:sqlite3 psql:postgresql-client /usr/bin/xmllint:libxml2-utils

GOBUILD = CGO_ENABLED=0 go build -trimpath -buildvcs=false
LDFLAGS = -s -w -X shoal.dev/shoal/internal/lib/release.version=$(VERSION) \
	-X shoal.dev/shoal/internal/lib/release.commit=$(shell git rev-parse --short HEAD 2>/dev/null) \
	-X shoal.dev/shoal/internal/lib/release.commitTime=$(shell git log -1 --format=%cI 2>/dev/null)
LAB     = bin/lab
CRUN    = sh lab/with-crun.sh

# Debian puts the network tools outside a normal user's PATH.
export PATH := $(PATH):/usr/local/sbin:/usr/sbin:/sbin

DESTDIR ?=
PREFIX  ?= /usr/local

.DEFAULT_GOAL := help
.NOTPARALLEL:
.PHONY: help prereqs build images clients lab lab-kill lab-start lab-cut lab-heal lab-status shell down quickstart web-tools browser screenshots lint check test soak chaos churn updates volumes flood upgrades picture edge aws sites networks bench cost debian packages cross from-source install clean

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

prereqs: ## install what is missing of runc, crun, nft, ip, busybox, curl and the tests' clients from Debian
	@missing=; \
	for p in $(PREREQS); do command -v $${p%%:*} >/dev/null 2>&1 || [ -e $${p%%:*} ] || missing="$$missing $${p##*:}"; done; \
	[ -x /bin/busybox ] && ! ldd /bin/busybox >/dev/null 2>&1 || case "$$missing" in *busybox-static*) ;; *) missing="$$missing busybox-static";; esac; \
	[ -n "$$missing" ] || exit 0; \
	if ! command -v apt-get >/dev/null 2>&1; then \
		echo "Missing:$$missing. This is no Debian: please install them with your own package manager." >&2; exit 1; fi; \
	if [ "$$(id -u)" != 0 ]; then \
		echo "Missing:$$missing. Please run: sudo apt-get install --no-install-recommends$$missing" >&2; exit 1; fi; \
	echo "Installing$$missing"; \
	install="env DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends"; \
	$$install $$missing >/dev/null 2>&1 || { apt-get update -qq && $$install $$missing >/dev/null; }

build: ## the programs and the lab's, into bin/
	@mkdir -p bin
	$(GOBUILD) -ldflags '$(LDFLAGS)' -o bin/ $(PROGRAMS:%=./cmd/%) ./lab/cmd/lab ./dist/pack

# Built on its own, so that make down works even if the rest does not compile.
$(LAB):
	@mkdir -p bin
	$(GOBUILD) -o $@ ./lab/cmd/lab

images: bin/images/.made ## hello:1, hello:2 and busybox as OCI layouts, into bin/images

bin/images/.made: $(wildcard lab/images/*.go lab/images/hello/*.go) /bin/busybox
	@mkdir -p bin
	$(GOBUILD) -ldflags '-s -w -X main.version=1' -o bin/hello-1 ./lab/images/hello
	$(GOBUILD) -ldflags '-s -w -X main.version=2' -o bin/hello-2 ./lab/images/hello
	go run -buildvcs=false ./lab/cmd/lab images
	@touch $@

# Unpacked rather than installed, because only the lab's machines may run them.
bin/sshd: DEBS = openssh-server libwrap0 sudo
bin/bind9: DEBS = bind9 bind9-libs
bin/postgres: DEBS = postgresql-$(shell ls /usr/lib/postgresql | sort -n | tail -1)
bin/sshd bin/bind9 bin/postgres:
	rm -rf $@.tmp && mkdir -p $@.tmp
	cd $@.tmp && fetch='apt-get -qq download $(DEBS)' && { $$fetch 2>/dev/null || { apt-get -qq update && $$fetch; }; }
	cd $@.tmp && for deb in *.deb; do dpkg -x $$deb . || exit; done && rm *.deb && chmod -R u-s .
	find $@.tmp/usr/share -mindepth 1 -maxdepth 1 ! -name postgresql -exec rm -r {} +
	mv $@.tmp $@

lab: prereqs build images ## hosts with a shoald each and no swarm: make lab NODES=5
	@$(LAB) up -nodes $(NODES)

lab-kill: $(LAB) ## power a host off: make lab-kill NODE=2
	@$(LAB) kill -node $(NODE)

lab-start: $(LAB) ## boot it again with its data
	@$(LAB) start -node $(NODE)

lab-cut: $(LAB) ## cut a host's link
	@$(LAB) cut -node $(NODE)

lab-heal: $(LAB) ## restore the link
	@$(LAB) heal -node $(NODE)

lab-status: $(LAB) ## the hosts and their state
	@$(LAB) status

shell: $(LAB) ## a shell on a host, or with NODE=0 on the client outside
	@$(LAB) shell -node $(NODE)

down: $(LAB) ## remove everything of the lab
	@$(LAB) down

quickstart: prereqs build images ## a first session, on a lab of three hosts
	@$(LAB) quickstart

WEB = internal/api/console/web

# Only the checks of the console's page need these. Building it does not.
web-tools: $(WEB)/node_modules/.package-lock.json ## Chromium, TypeScript, Prettier and axe-core
	@$(MAKE) -s prereqs PREREQS=chromium:chromium

$(WEB)/node_modules/.package-lock.json: $(WEB)/package-lock.json
	@command -v npm >/dev/null || $(MAKE) -s prereqs PREREQS=npm:npm
	cd $(WEB) && npm ci --no-audit --no-fund

browser: prereqs web-tools build images ## the console's pages and stories on every screen, by mouse and by keyboard
	SHOAL_REQUIRE_LAB=1 SHOAL_BROWSER_FULL=1 go test ./$(WEB)/... -count=1 -v -timeout 30m
	SHOAL_REQUIRE_LAB=1 SHOAL_BROWSER_FULL=1 go test ./lab -run TestConsoleStories -count=1 -v -timeout 30m

screenshots: web-tools ## the console's pictures in docs/console
	@$(MAKE) -s prereqs PREREQS=/usr/share/fonts/opentype/inter:fonts-inter
	SHOAL_REQUIRE_LAB=1 SHOAL_PICTURES=$(CURDIR)/docs/console go test ./$(WEB) -run 'TestPictures$$' -count=1

lint: $(WEB)/node_modules/.package-lock.json ## format, vet, staticcheck, revive, tsc and known vulnerabilities
	cd $(WEB) && npm run --silent lint
	@unformatted=$$(gofmt -l $$(git ls-files -co --exclude-standard '*.go')); \
	[ -z "$$unformatted" ] || { echo "Not formatted by gofmt:"; echo "$$unformatted"; exit 1; }
	go vet ./...
	go run $(STATICCHECK) ./...
	go run $(REVIVE) -config .ci/revive.toml ./...
	@echo "govulncheck ./..."; \
	out=$$(go run $(GOVULNCHECK) ./... 2>&1) || case "$$out" in \
		*"no such host"*|*"fetching vulnerabilities"*|*"connection refused"*|*"i/o timeout"*) \
			echo "skipped: the database of vulnerabilities is not reachable from here";; \
		*) echo "$$out"; exit 1;; esac

check: lint ## the same, layers and unit tests, without a lab
	go run ./lab/cmd/testrun -short -skip ./lab

# Versions are pinned in go.mod, compat/compose and compat/testdata/traefik. docker/cli has no go.mod, so its language
# version is set by hand. The first build takes some minutes.
clients: ## the stock docker client, buildx, Compose and Traefik's provider for Swarm, into bin/clients
	@mkdir -p bin/clients
	CGO_ENABLED=0 go build -trimpath -buildvcs=false -gcflags=github.com/docker/cli/cmd/docker=-lang=go1.26 -o bin/clients/docker github.com/docker/cli/cmd/docker
	GOWORK=off CGO_ENABLED=0 go build -C compat/compose -trimpath -buildvcs=false -o $(CURDIR)/bin/clients/compose github.com/docker/compose/v2/cmd
	GOWORK=off CGO_ENABLED=0 go build -C compat/compose -trimpath -buildvcs=false -o $(CURDIR)/bin/clients/docker-buildx \
		-ldflags "-X github.com/docker/buildx/version.Version=$$(GOWORK=off go list -C compat/compose -m -f '{{.Version}}' github.com/docker/buildx)" github.com/docker/buildx/cmd/buildx
	GOWORK=off CGO_ENABLED=0 go build -C compat/testdata/traefik -trimpath -buildvcs=false -o $(CURDIR)/bin/clients/traefik .

test: prereqs web-tools bin/sshd bin/bind9 bin/postgres build bin/nfpm images clients ## every test, the lab's among them (they need root)
	$(CRUN) go run ./lab/cmd/testrun -race

SEED ?=

chaos: prereqs build images ## random faults for a swarm under load: make chaos DURATION=1h, again with SEED=number
	SHOAL_REQUIRE_LAB=1 SHOAL_CHAOS=$(DURATION) SHOAL_CHAOS_SEED=$(SEED) go test ./lab -run 'TestChaos$$' -count=1 -timeout 0

churn: prereqs build images ## 100 tasks in and out, while shims and daemon may not grow: make churn DURATION=1h
	SHOAL_REQUIRE_LAB=1 SHOAL_CHURN=$(DURATION) $(CRUN) go test ./lab -run 'TestChurn$$' -count=1 -v -timeout 0

updates: prereqs build images ## fifty rolling updates under load, of which no request may fail
	SHOAL_REQUIRE_LAB=1 SHOAL_UPDATES=50 $(CRUN) go test ./lab -run 'TestUpdatesLoseNothing$$' -count=1 -v -timeout 20m

volumes: prereqs bin/postgres build images ## SQLite and PostgreSQL under load through 50 moves and 20 lost nodes
	SHOAL_REQUIRE_LAB=1 SHOAL_VOLUMES=50,16,4 go test ./lab -run 'Test(Databases|Moves)Survive' -count=1 -v -timeout 60m

upgrades: prereqs bin/sshd build images ## five nodes under load, from a built clone of a release: make upgrades OLD=../shoal-0.1
	SHOAL_REQUIRE_LAB=1 SHOAL_OLD=$(abspath $(or $(OLD),$(error name the clone with OLD=DIRECTORY))) go test ./lab -run 'TestUpgradeFromRelease$$' -count=1 -v

picture: prereqs bin/sshd build images ## record the README's picture on the lab, and time its commands
	SHOAL_REQUIRE_LAB=1 SHOAL_PICTURE=$(CURDIR)/docs/up.svg go test ./lab -run 'TestPicture$$' -count=1 -v

flood: prereqs build images ## a task logs 3 GB at up to 100 MB/s, and must push out no other logs
	SHOAL_REQUIRE_LAB=1 SHOAL_FLOOD=1 go test ./lab -run 'TestLogFlood$$' -count=1 -v -timeout 20m

edge: prereqs build images ## fifty rolling updates, twenty upgrades of the edge, 10 GB and a memory cap: no request may fail
	SHOAL_REQUIRE_LAB=1 SHOAL_EDGE_FULL=1 go test ./internal/edge/proxy ./cmd/shoal-edge ./lab -p 1 \
		-run 'TestEdge$$|TestLargeUpload|MemoryCap' -count=1 -v -timeout 30m

bin/cfn/node_modules:
	npm install --prefix bin/cfn --ignore-scripts --no-audit --no-fund --no-package-lock \
		@aws/cloudformation-validate@1.17.1

aws: prereqs bin/cfn/node_modules build images ## dist/aws.yaml: AWS's validator (needs Node 20), and its machines on the lab
	NODE_PATH=bin/cfn/node_modules node lab/awstest/template.test.js
	SHOAL_REQUIRE_LAB=1 SHOAL_AWS_FULL=1 go test ./lab -run TestAWS -count=1 -v -timeout 30m

sites: prereqs bin/bind9 build images ## two swarms behind one name, cut off in all directions; a floating address
	SHOAL_REQUIRE_LAB=1 SHOAL_SITES=1 go test ./lab -run 'TestSitesUnderCuts|TestFloatingAddress' -count=1 -v -timeout 30m

networks: prereqs build images ## 200 networks with 500 services, each on two of them
	SHOAL_REQUIRE_LAB=1 SHOAL_NETWORKS=200 go test ./lab -run 'TestManyNetworks$$' -count=1 -v -timeout 40m

soak: ## more seeds of the simulated swarm than the tests run: make soak DURATION=1h FIRST=1000
	GOGC=400 go test ./test/sim/swarm -run 'TestSwarm$$' -timeout 0 -swarm.soak=$(DURATION) -swarm.first=$(FIRST)

bench: prereqs build images clients ## the figures of bench/README.md, on the lab
	$(CRUN) go run ./bench/cmd/bench

ONLY     ?= phases|probe|memory|pull|idle|start 1|start 100|stack
RUNS     ?= 2
RUNTIMES ?= crun,runc

cost: prereqs build images clients ## what containers and tasks cost, beside another build: make cost BASE=../old/bin
	$(CRUN) go run ./bench/cmd/bench -runs $(RUNS) -runtimes '$(RUNTIMES)' -base '$(BASE)' -only '^($(ONLY))$$'

debian: prereqs build bin/nfpm images ## what only a whole Debian shows: systemd, cgroup v2, AppArmor, WireGuard, SCTP, a reboot; in an emulator
	@command -v qemu-system-x86_64 >/dev/null && command -v debootstrap >/dev/null || apt-get install -qq --no-install-recommends qemu-system-x86 debootstrap >/dev/null
	@sh lab/debian/run.sh

bin/nfpm:
	CGO_ENABLED=0 GOBIN=$(CURDIR)/bin go install -trimpath -ldflags '-s -w' $(NFPM)

packages: build bin/nfpm ## .deb, .rpm, archives and clients, into dist/out; for fewer: TARGETS=linux/amd64
	@set -e; for target in $(filter-out $(shell go env GOHOSTOS)/$(shell go env GOHOSTARCH),$(TARGETS)); do \
		echo "Building $$target"; \
		export GOOS=$${target%/*} GOARCH=$${target#*/}; \
		if [ $$GOOS = linux ]; then programs='$(PROGRAMS:%=./cmd/%)'; else programs=./cmd/shoal; fi; \
		$(GOBUILD) -ldflags '$(LDFLAGS)' -o bin/$${GOOS}_$$GOARCH/ $$programs; \
	done
	rm -rf dist/out
	bin/pack $(TARGETS)
	@ls -1sh dist/out

cross: ## build and vet the client for macOS and Windows
	@sh dist/cross.sh darwin/arm64 windows/amd64

from-source: ## check that go install ...@VERSION and go build in a plain clone give a client of the tagged version
	SHOAL_FROM_SOURCE=1 go test ./dist/pack -run TestInstallFromSource -count=1 -timeout 30m

install: ## programs, man pages, completion, systemd unit and a first configuration onto this machine
	@[ -x bin/shoald ] || { echo "Nothing to install yet: run make build first (as yourself, not as root)." >&2; exit 1; }
	@[ ! -e $(DESTDIR)/usr/lib/systemd/system/shoal.service ] || { echo "Shoal is installed as a package. Upgrade that (make packages), or remove it" >&2; \
		echo "first (apt remove shoal, dnf remove shoal), which keeps containers and data." >&2; exit 1; }
	install -D -m 0755 -t $(DESTDIR)$(PREFIX)/bin $(PROGRAMS:%=bin/%)
	umask 022 && bin/shoal manuals $(DESTDIR)$(PREFIX)/share
	sed 's|@PREFIX@|$(PREFIX)|g' dist/shoal.service | install -D -m 0644 /dev/stdin $(DESTDIR)/etc/systemd/system/shoal.service
	[ -e $(DESTDIR)/etc/shoal/daemon.json ] || install -D -m 0644 dist/daemon.json $(DESTDIR)/etc/shoal/daemon.json
	[ -n "$(DESTDIR)" ] || getent group shoal >/dev/null || groupadd --system shoal
	@echo "Now: systemctl daemon-reload && systemctl enable shoal && systemctl restart shoal"

clean: ## remove what was built
	rm -rf bin dist/out
