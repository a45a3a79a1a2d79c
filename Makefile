# Every way to build, test and try Shoal. CI calls these targets and nothing else. make help prints this:
#:Try it, as root
#:  quickstart     three hosts with a site and the console, on 127.0.0.1
#:  lab            hosts without a swarm: NODES=5
#:  shell          a shell on a host: NODE=2; 0 is the client outside
#:  down           remove everything of the lab
#:Test
#:  quick          vet, and the tests that need no root; cached
#:  lint           format, vet, staticcheck, revive, tsc, vulnerabilities
#:Test as root; RUN=TestEdge picks tests, and V=1 prints their logs
#:  test           the main path of every feature
#:  test-ci        what CI adds: the race detector, other clients, rarer paths
#:  test-long      every test at its full size; SHARD=chaos picks a part
#:  test-affected  the long tests that your changes can affect
#:Build and measure
#:  build          the programs, optimized, into bin/
#:  client         your client with the daemon, into bin/client
#:  packages       .deb, .rpm and archives, into dist/out
#:  install        programs, manuals and the systemd unit, onto this machine
#:  bench          the figures of bench/README.md, as root
#:  clean          remove what was built
#:
#:make help-all lists the rarer targets too.

NODES   ?= 3
NODE    ?= 1
DURATION ?=
FIRST   ?= $(shell date +%s)
SEED    ?=
SEEDS   ?= 500
RUN     ?=
V       ?=
LABS    ?= 0
SHARD   ?=
LIMIT   ?= 45m
VERSION ?= $(shell sh dist/version.sh)

# Every directory of cmd/ but internal is a program that is built, installed and packaged. shoal-cloud comes only with
# the client, and takes minutes to compile.
PROGRAMS = $(filter-out internal shoal-cloud,$(notdir $(wildcard cmd/*)))

# The shim is built apart from the others: containerd's tag no_grpc takes 6 of its 14 MB, but the daemon needs gRPC.
SHIM          = -tags no_grpc ./cmd/containerd-shim-shoal-v1
MAIN_PACKAGES = $(filter-out $(SHIM),$(PROGRAMS:%=./cmd/%))

# What make packages builds.
TARGETS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64

# The SSH key with which it signs them, if any: docs/internals/releasing.md.
SIGNING_KEY ?=
SIGN_UNCHECKED ?=

# The Go with which it builds them, and which Go fetches by itself. "local" is the installed one.
RELEASE_GO ?= $(shell cat dist/pack/GOVERSION)

# The tools are pinned Go modules, so they need no separate installation.
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
REVIVE      = github.com/mgechev/revive@v1.18.0
ACTIONLINT  = github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
NFPM        = github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0

# What the lab needs besides Go, and what the tests need besides that, as COMMAND-OR-FILE:DEBIAN-PACKAGE. None of these
# packages starts or enables a service; those that would are unpacked into bin/ instead.
LAB_NEEDS   = runc:runc nft:nftables ip:iproute2 busybox:busybox-static
TEST_NEEDS  = crun:crun curl:curl iptables-nft:iptables ssh:openssh-client dig:bind9-dnsutils zstd:zstd gcc:gcc
TEST_NEEDS += /usr/include/stdlib.h:libc6-dev docker-compose:docker-compose /usr/bin/xmllint:libxml2-utils
TEST_NEEDS += /usr/lib/python3/dist-packages/docker/__init__.py:python3-docker
TEST_NEEDS += /usr/lib/python3/dist-packages/botocore:python3-botocore
TEST_NEEDS += restic:restic sqlite3:sqlite3 psql:postgresql-client shasum:perl git:git skopeo:skopeo
TEST_NEEDS += openssl:openssl dbus-daemon:dbus-daemon mke2fs:e2fsprogs mkfs.btrfs:btrfs-progs mkfs.xfs:xfsprogs
TEST_NEEDS += /usr/lib/python3/dist-packages/dbus:python3-dbus /usr/lib/python3/dist-packages/gi:python3-gi
NEED = sh lab/install-missing.sh

# The linker strips the debug information, so the compiler need not write it.
OPTIMIZED = -gcflags=all=-dwarf=false

# A development build saves the compiler's time: one thread for each package, and no inlining. INLINED has the libraries
# in which tests and linters spend their time, and our packages whose tests of allocations need inlining.
INLINED  = std golang.org/x/crypto/... github.com/klauspost/compress/... github.com/fxamacker/cbor/...
INLINED += github.com/tidwall/btree github.com/pjbgf/sha1cd/... golang.org/x/tools/... honnef.co/go/tools/...
INLINED += $(addprefix shoal.dev/shoal/internal/,cluster cluster/store control edge/proxy)

ONE_THREAD   = -c=1 -dwarf=false
NO_INLINING  = '-gcflags=all=-l $(ONE_THREAD)'
DEVELOPMENT  = $(NO_INLINING) $(foreach p,$(INLINED),'-gcflags=$p=$(ONE_THREAD)')
# Go records only the last -gcflags in a program. By the -l in this one, make install knows a development build.
DEVELOPMENT += '-gcflags=shoal.dev/shoal/cmd/...=-l $(ONE_THREAD)'

# These goals share the development build, and with it the build cache. One other goal makes the whole run optimized, so
# that "make test bench" measures no development build. For each package the last flag wins, also over an inherited one.
DEVELOPMENT_GOALS  = quickstart console lab shell lab-% down quick lint check cross test test-ci test-tools ci-tools
DEVELOPMENT_GOALS += twin twin-tools images software clients docker-client
export GOFLAGS := $(GOFLAGS) $(if $(filter-out $(DEVELOPMENT_GOALS),$(MAKECMDGOALS)),$(OPTIMIZED),$(DEVELOPMENT))

# Compilers and linters trade some memory for fewer garbage collections. Shoal's daemon obeys these variables too, so
# they must not reach a lab. lab/cmd/testrun has the same.
FEWER_GCS = GOGC=300 GOMEMLIMIT=6GiB

GOBUILD = $(FEWER_GCS) CGO_ENABLED=0 go build -trimpath -buildvcs=false
# Long builds show their progress.
COUNTED = sh dist/progress.sh env $(FEWER_GCS)
LDFLAGS = -s -w -X shoal.dev/shoal/internal/lib/release.version=$(VERSION) \
	-X shoal.dev/shoal/internal/lib/release.commit=$(shell git rev-parse HEAD 2>/dev/null | cut -c1-8) \
	-X shoal.dev/shoal/internal/lib/release.commitTime=$(shell TZ=UTC0 git log -1 --format=%cd --date=format-local:%FT%TZ 2>/dev/null)
LAB     = bin/lab
CRUN    = sh lab/with-crun.sh

TESTRUN = CGO_ENABLED=0 go run -trimpath -buildvcs=false ./lab/cmd/testrun $(if $(V),-v)
WEB     = internal/api/console/web

# Debian puts the network tools outside a normal user's PATH, and sudo drops Go's usual place from it.
export PATH := $(PATH):/usr/local/sbin:/usr/sbin:/sbin:/usr/local/go/bin

DESTDIR ?=
PREFIX  ?= /usr/local

.DEFAULT_GOAL := help
.NOTPARALLEL:
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' Makefile)

help:
	@sed -n 's/^#://p' Makefile

help-all:
	@awk -F ':.*## ' '/^##@ / { print "\n" substr($$0, 5) } /^[a-z-]+:.*## / { printf "  %-14s %s\n", $$1, $$2 }' \
		$(MAKEFILE_LIST)

root:
	@[ "$$(id -u)" = 0 ] || { echo "This needs root, for namespaces and containers: sudo make $(MAKECMDGOALS)" >&2; exit 1; }

toolchain:
	@command -v go >/dev/null || { echo "Go 1.27 is not in the PATH. Install it or, if sudo hides it, run:" >&2; \
		echo '  sudo env "PATH=$$PATH" make $(MAKECMDGOALS)' >&2; exit 1; }

##@ Try it, as root

# The quickstart compiles no cloud's SDK.
quickstart: PROGRAMS := $(filter-out shoal-aws,$(PROGRAMS))
quickstart: root lab-prereqs build images ## three hosts with a site and the console, on 127.0.0.1
	@$(LAB) quickstart

console: $(LAB) ## print a new link to the lab's console
	@$(LAB) console

lab: root lab-prereqs build images ## hosts without a swarm: make lab NODES=5
	@$(NEED) curl:curl restic:restic
	@$(LAB) up -nodes $(NODES)

shell: $(LAB) ## a shell on a host: NODE=2; 0 is the client outside
	@$(LAB) shell -node $(NODE)

lab-status: $(LAB) ## the hosts and their state
	@$(LAB) status

lab-kill: $(LAB) ## power a host off: make lab-kill NODE=2
	@$(LAB) kill -node $(NODE)

lab-start: $(LAB) ## boot it again with its data
	@$(LAB) start -node $(NODE)

lab-cut: $(LAB) ## cut a host's link
	@$(LAB) cut -node $(NODE)

lab-heal: $(LAB) ## restore the link
	@$(LAB) heal -node $(NODE)

down: $(LAB) ## remove everything of the lab
	@$(LAB) down

##@ Test; all but the first four need root

# What CI runs has fixed seeds. The long runs leave rapid to draw its own, and set SHOAL_SEED for the other tests.
quick test test-ci: export RAPID_SEED = 1

quick: toolchain ## vet, and those of make test's tests that need no root or browser; cached
	$(FEWER_GCS) CGO_ENABLED=0 go vet -trimpath ./...
	@$(TESTRUN) -speed quick

lint: export CGO_ENABLED = 0
lint: export GOFLAGS += -trimpath
lint: toolchain $(WEB)/node_modules/.package-lock.json ## format, vet, staticcheck, revive, tsc, vulnerabilities
	cd $(WEB) && npm run --silent lint
	@unformatted=$$(gofmt -l $$(git ls-files -co --exclude-standard '*.go')); \
	[ -z "$$unformatted" ] || { echo "Not formatted by gofmt:"; echo "$$unformatted"; exit 1; }
	$(FEWER_GCS) go vet ./...
	$(FEWER_GCS) go run $(STATICCHECK) ./...
	$(FEWER_GCS) go run $(REVIVE) -config .ci/revive.toml -exclude bin/... ./...
	$(FEWER_GCS) go run $(ACTIONLINT)
	$(FEWER_GCS) sh dist/vulncheck.sh || [ $$? = 75 ]

check: lint quick ## both

long-status: ## which shards of test-long have passed on which commit, the latest run last
	@verdicts=$$(ls -tr bin/test-long/*/verdict 2>/dev/null) && cat $$verdicts || echo "No shard has run in this clone."

test: test-tools ## the main path of every feature; RUN=TestEdge picks one
	@$(CRUN) env $(TESTRUN) -speed test -labs $(LABS) -run '$(value RUN)'

test-ci: ci-tools ## what CI adds: the race detector, all foreign clients and the rarer paths
	@$(CRUN) env SHOAL_TEST_SIZE=ci $(TESTRUN) -speed test-ci -labs $(LABS) -run '$(value RUN)'

# The release before, from which the long tests upgrade a running swarm.
PREVIOUS_VERSION = 0.7.0
PREVIOUS_COMMIT  = 2e60fa40

# Every test at its full size. A stopped run resumes on the same commit.
FULL_SIZE   = SHOAL_TEST_SIZE=full SHOAL_SEED=$(or $(SEED),$(FIRST)) SHOAL_DURATION=$(DURATION)
LONG_PATHS  = SHOAL_PREVIOUS=$(CURDIR)/bin/previous SHOAL_PICTURE=$(CURDIR)/bin/up.svg
LONG_PATHS += SHOAL_PICTURES=$(CURDIR)/bin/pictures

test-long: export GOTOOLCHAIN = $(RELEASE_GO)
test-long: ci-tools shoal-cloud bin/moto bin/software/.made-long bin/seaweedfs bin/gitea bin/traefik bin/mongodb bin/docker-testing bin/previous bin/old-nft bin/selinux bin/rclone bin/restic-rest-server ## every test at its full size; SHARD=chaos or RUN=TestChurn picks some
	@mkdir -p bin/pictures
	@$(CRUN) env $(FULL_SIZE) $(LONG_PATHS) $(TESTRUN) -speed test-long -labs $(LABS) -run '$(value RUN)' \
		-since '$(SINCE)' -shard '$(SHARD)' -limit '$(LIMIT)'

test-affected: ## the long tests that your changes can affect: SINCE=origin/main
	@$(MAKE) --no-print-directory test-long SINCE='$(or $(SINCE),origin/main)'

##@ Tests apart from test-long, and two whose figures the manual quotes

LONG_LAB = SHOAL_REQUIRE_LAB=1 $(FULL_SIZE) CGO_ENABLED=0 $(CRUN) go test -trimpath -count=1 -v -timeout 0

projects: prereqs bin/docker-testing build images bin/software/.made-long clients ## five ordinary projects, beside Compose: RUN=shoal/node picks some
	$(LONG_LAB) ./test/e2e/deploy -run 'TestOrdinaryProjects/$(value RUN)'

year-count: prereqs build images ## 300 deploys to one small server, on which nothing may grow
	$(LONG_LAB) ./test/e2e/cluster -exec '$(CURDIR)/$(LAB) apart' -run TestYearByCount

DAYS ?= 730

year-time: ## two simulated years of one server: DAYS=730
	GOGC=400 CGO_ENABLED=0 go test -trimpath ./test/sim/swarm -run TestYearByTime -count=1 -v -timeout 0 -swarm.days=$(DAYS)

aws-template: bin/cfn/node_modules ## AWS's own validator on dist/aws.yaml
	NODE_PATH=bin/cfn/node_modules node lab/awstest/template.test.js

hosts-emulated: root prereqs build images ## one story on each kind of host, in an emulator: ROW=arm64 picks one
	@$(MAKE) --no-print-directory compile programs TARGETS='linux/amd64 linux/arm64'
	@$(NEED) qemu-system-x86_64:qemu-system-x86 qemu-system-aarch64:qemu-system-arm debootstrap:debootstrap depmod:kmod
	@sh test/debian/run.sh hosts$(ROW:%=/%)

cloud-smoke: ## shoal cloud on YOUR ACCOUNT, which bills it: PROVIDER=hetzner LARGER=TYPE
	@[ -x bin/client/shoal-cloud ] || { echo "First run: make client" >&2; exit 1; }
	@PATH="$(CURDIR)/bin/client:$$PATH" \
		RECORDING="$(or $(RECORDING),bin/cloud-$(PROVIDER)-$$(date +%Y%m%d-%H%M%S).jsonl)" sh test/e2e/cloud/smoke.sh

cloud-replay: toolchain ## where the mocks differ from a run of cloud-smoke: RECORDING=FILE
	@[ -f "$(RECORDING)" ] || { echo "Add RECORDING=FILE, with a file from make cloud-smoke." >&2; exit 1; }
	SHOAL_CLOUD_REPLAY="$$(realpath "$(RECORDING)")" CGO_ENABLED=0 go test -trimpath ./cmd/shoal-cloud \
		-run 'TestReplay$$' -count=1 -v

# Without the mark of uncommitted files, a new case in the clone leaves the programs as they are, and a run can resume.
twin: VERSION = $(firstword $(subst +, ,$(shell sh dist/version.sh)))
twin: twin-tools bin/docker-testing bin/compose5 ## Shoal beside Docker: SEEDS=500 FIRST=number, SEED=number, or CASE=file
	@$(CRUN) bin/twin -labs $(LABS) $(if $(UPDATE),-update) \
		$(or $(CASE),$(if $(SEED),-first $(SEED),-first $(FIRST) -count $(SEEDS)))

soak: ## fresh seeds of the simulated swarm: DURATION=1h FIRST=number
	GOGC=400 go test ./test/sim/swarm -run 'TestSwarm$$' -timeout 0 -swarm.soak=$(or $(DURATION),1h) -swarm.first=$(FIRST)

soak-stacks: ## fresh random histories of a stack: SEEDS=500 FIRST=number
	SHOAL_SEED=$(FIRST) CGO_ENABLED=0 go test -trimpath ./cmd/shoal -run TestRandomHistories -timeout 0 \
		-stacks.seeds=$(SEEDS)

debian: prereqs build host-programs bin/nfpm images software ## real systems, in an emulator: RUN=machines, features, takeover or year
	@$(NEED) qemu-system-x86_64:qemu-system-x86 debootstrap:debootstrap
	@$(GOBUILD) -o bin/ ./dist/site/mksite
	@sh test/debian/run.sh $(or $(RUN),machines features takeover year)

##@ Measure and record

bench: prereqs bin/docker-testing bin/sshd build host-programs images software docker-client bin/compose5 ## the figures of bench/README.md, on the lab
	@$(NEED) rsync:rsync
	$(CRUN) go run ./bench/cmd/bench

ONLY     ?= phases|probe|memory|commands|idle|start 1|start 100|stack
RUNS     ?= 2
RUNTIMES ?= crun,runc

cost: prereqs bin/docker-testing bin/sshd build host-programs images software docker-client bin/compose5 ## what containers and tasks cost, beside a build: BASE=DIR
	$(CRUN) go run ./bench/cmd/bench -runs $(RUNS) -runtimes '$(RUNTIMES)' -base '$(BASE)' -only '^($(ONLY))$$'

cost-systemd: ONLY = (probe|start 100)( with mounts)?|boot
cost-systemd: prereqs bin/docker-testing bin/systemd-host build host-programs images software docker-client bin/compose5 ## the same with systemd, beside Docker, Podman and crun alone
	go run ./bench/cmd/bench -systemd -runs $(RUNS) -base '$(BASE)' -only '^($(ONLY))$$'

picture: prereqs bin/sshd build images ## record the README's picture, and time its commands
	SHOAL_REQUIRE_LAB=1 SHOAL_PICTURE=$(CURDIR)/docs/up.svg go test ./test/e2e/manual -run 'TestPicture$$' -count=1 -v

screenshots: web-tools ## the console's pictures in docs/console
	@$(NEED) /usr/share/fonts/opentype/inter:fonts-inter
	SHOAL_REQUIRE_LAB=1 SHOAL_PICTURES=$(CURDIR)/docs/console go test ./$(WEB) -run 'TestPictures$$' -count=1

##@ Build

build: toolchain ## the programs and the lab's, optimized, into bin/
	@mkdir -p bin
	@echo "Building the programs into bin/; the first time, that compiles some 1,900 packages."
	@$(COUNTED) $(GOBUILD) -v -ldflags '$(LDFLAGS)' -o bin/ $(MAIN_PACKAGES) ./lab/cmd/lab ./dist/pack
	@$(GOBUILD) -ldflags '$(LDFLAGS)' -o bin/ $(SHIM)

shoal-cloud: toolchain ## the program with the clouds' SDKs that "shoal cloud" needs, into bin/
	@$(GOBUILD) -ldflags '$(LDFLAGS)' -o bin/ ./cmd/shoal-cloud

packages: export GOTOOLCHAIN = $(RELEASE_GO)
packages: toolchain ## .deb, .rpm and archives, into dist/out: TARGETS=linux/amd64
	@go version || { echo "To build with the installed Go instead, add RELEASE_GO=local." >&2; exit 1; }
	@for runc in $(wildcard bin/shoal-runc bin/linux_*/shoal-runc); do \
		[ "$$(go version $$runc)" = "$$runc: $$(go env GOVERSION)" ] || rm $$runc; done
	@$(MAKE) --no-print-directory compile programs bin/shoal-runtime-sources.tar bin/nfpm BUNDLES='$(TARGETS)'
	rm -rf dist/out
	bin/pack -key '$(SIGNING_KEY)' $(if $(filter 1,$(SIGN_UNCHECKED)),-sign-unchecked) $(TARGETS)
	@ls -1sh dist/out

reproduce: toolchain ## build the packages twice, in two clones, and compare them
	@sh dist/reproduce.sh

cross: export GOFLAGS += $(NO_INLINING)
cross: ## build and vet the client for macOS and Windows
	@$(FEWER_GCS) sh dist/cross.sh darwin/arm64 windows/amd64

install: ## programs, manuals and the systemd unit, onto this machine
	@[ -x bin/shoald ] && [ -x bin/shoal-aws ] || { echo "Nothing to install yet: run make build first (as yourself, not as root)." >&2; exit 1; }
	@[ ! -e $(DESTDIR)/usr/lib/systemd/system/shoal.service ] || { echo "Shoal is installed as a package. Upgrade that (make packages), or remove it" >&2; \
		echo "first (apt remove shoal, dnf remove shoal), which keeps containers and data." >&2; exit 1; }
	@[ -n "$$SHOAL_INSTALL_UNOPTIMIZED" ] || ! LC_ALL=C grep -aqs '^build.-gcflags=.*=-l ' $(PROGRAMS:%=bin/%) || { \
		echo "bin/ has the unoptimized build of the quickstart and the tests: run make build first." >&2; exit 1; }
	install -D -m 0755 -t $(DESTDIR)$(PREFIX)/bin $(PROGRAMS:%=bin/%) $(wildcard $(CARRIED:%=bin/%))
	[ ! -e bin/shoal-runc ] || install -D -m 0644 -t $(DESTDIR)$(PREFIX)/share/doc/shoal/licenses dist/licenses/*
	umask 022 && bin/shoal manuals $(DESTDIR)$(PREFIX)/share
	sed 's|@PREFIX@|$(PREFIX)|g' dist/shoal.service | install -D -m 0644 /dev/stdin $(DESTDIR)/etc/systemd/system/shoal.service
	[ -e $(DESTDIR)/etc/shoal/daemon.json ] || install -D -m 0644 dist/daemon.json $(DESTDIR)/etc/shoal/daemon.json
	[ -n "$(DESTDIR)" ] || getent group shoal >/dev/null || groupadd --system shoal
	@echo "Now: systemctl daemon-reload && systemctl enable shoal && systemctl restart shoal"

clean: ## remove what was built
	rm -rf bin dist/out

##@ What the tests need; they fetch it themselves

prereqs: lab-prereqs ## the Debian packages that are missing
	@$(NEED) $(TEST_NEEDS)

lab-prereqs:
	@$(NEED) $(LAB_NEEDS)

# What make test needs is compiled from the packages of make build. Other modules and other flags belong to ci-tools.
test-tools: root prereqs web-tools bin/sshd bin/bind9 bin/postgres bin/ufw build images software docker-client

twin-tools: root lab-prereqs build images docker-client
	@$(NEED) iptables-nft:iptables git:git
	@$(GOBUILD) -o bin/ ./compat/twin/cmd/twin

ci-tools: test-tools twin-tools bin/docker bin/firewalld host-programs bin/nfpm bin/compose5 clients

images: bin/images/.made ## hello:1, hello:2 and busybox, into bin/images

# Benchmarks use these images, whichever goal has made them. So hello is optimized, like Go's library below it.
bin/images/.made: HELLO = -gcflags=-dwarf=false
bin/images/.made: lab/images/images.go $(wildcard lab/images/hello/*.go) /bin/busybox
	@mkdir -p bin
	@$(GOBUILD) $(HELLO) -ldflags '-s -w -X main.version=1' -o bin/hello-1 ./lab/images/hello
	@$(GOBUILD) $(HELLO) -ldflags '-s -w -X main.version=2' -o bin/hello-2 ./lab/images/hello
	@CGO_ENABLED=0 go run -trimpath -buildvcs=false ./lab/cmd/lab images
	@touch $@

software: bin/software/.made ## real servers and Python, as images for the lab

bin/software/.made: $(filter-out %_test.go,$(wildcard lab/images/*.go)) $(shell find lab/images/software -type f)
	@$(NEED) /usr/bin/python3:python3
	@build='env CGO_ENABLED=0 go run -trimpath -buildvcs=false ./lab/cmd/lab software'; \
		$$build || { echo "Trying again with a fresh list of packages."; apt-get -qq update && $$build; }
	@touch $@

bin/software/.made-long: bin/software/.made
	@CGO_ENABLED=0 go run -trimpath -buildvcs=false ./lab/cmd/lab software -set long
	@DEBIAN_SUITE=trixie sh dist/programs.sh run $(notdir $(HOST)) $@ \
		env CGO_ENABLED=0 go run -trimpath -buildvcs=false ./lab/cmd/lab software -set trixie
	@touch $@

# docker/cli has no go.mod, so its language version is set by hand.
docker-client:
	@$(GOBUILD) -gcflags=github.com/docker/cli/cmd/docker=-lang=go1.27 -o bin/clients/docker github.com/docker/cli/cmd/docker

# Versions are pinned in go.mod, compat/compose and compat/testdata. The first build takes some minutes.
clients: docker-client bin/prometheus ## Docker's client, buildx, Compose, Traefik, cAdvisor and Prometheus
	@echo "Building the foreign clients into bin/clients."
	@ln -sf ../prometheus/usr/bin/prometheus ../prometheus/usr/bin/promtool bin/clients
	@$(COUNTED) CGO_ENABLED=0 go build -C compat/compose -v -trimpath -buildvcs=false -o $(CURDIR)/bin/clients/compose github.com/docker/compose/v2/cmd
	@$(COUNTED) CGO_ENABLED=0 go build -C compat/compose -v -trimpath -buildvcs=false -o $(CURDIR)/bin/clients/docker-buildx \
		-ldflags "-X github.com/docker/buildx/version.Version=$$(go list -C compat/compose -m -f '{{.Version}}' github.com/docker/buildx)" github.com/docker/buildx/cmd/buildx
	@$(COUNTED) CGO_ENABLED=0 go build -C compat/testdata/traefik -v -trimpath -buildvcs=false -o $(CURDIR)/bin/clients/traefik .
	@$(COUNTED) CGO_ENABLED=0 go build -C compat/testdata/cadvisor -v -trimpath -buildvcs=false -o $(CURDIR)/bin/clients/cadvisor .

# Only the checks of the console's page need these. Building it does not.
web-tools: $(WEB)/node_modules/.package-lock.json ## Chromium, TypeScript, Prettier and axe-core
	@$(NEED) chromium:chromium

$(WEB)/node_modules/.package-lock.json: $(WEB)/package-lock.json
	@$(NEED) npm:npm
	cd $(WEB) && npm ci --no-audit --no-fund

# Built on its own, so that make down works even if the rest does not compile.
$(LAB):
	@mkdir -p bin
	$(GOBUILD) -o $@ ./lab/cmd/lab

# A real S3 server, Git host, proxy and MongoDB, which Debian lacks. Without micromamba, their tests are skipped.
bin/seaweedfs bin/gitea bin/traefik bin/mongodb:
	! command -v micromamba >/dev/null || micromamba create -q -y -p $(CURDIR)/$@ -c conda-forge $(@F)

# Compose 5 needs a newer Go than this module has.
bin/compose5:
	! command -v micromamba >/dev/null || micromamba create -q -y -p $(CURDIR)/$@ -c conda-forge 'docker-compose=5'

# Somebody else's mock of AWS.
bin/moto:
	! command -v micromamba >/dev/null || micromamba create -q -y -p $(CURDIR)/$@ -c conda-forge moto flask flask-cors

# The newest Docker that Debian has. Its runc needs a newer glibc, so it uses the machine's.
bin/docker-testing:
	@DEBIAN_SUITE=forky sh dist/programs.sh packages $(notdir $(HOST)) $@ \
		docker.io docker-cli docker-buildx containerd tini-static

bin/restic-rest-server:
	@DEBIAN_SUITE=trixie sh dist/programs.sh packages $(notdir $(HOST)) $@ restic-rest-server

bin/nfpm:
	$(FEWER_GCS) CGO_ENABLED=0 GOBIN='$(CURDIR)/bin' go install -trimpath -ldflags '-s -w' $(NFPM)

bin/cfn/node_modules:
	npm install --prefix bin/cfn --ignore-scripts --no-audit --no-fund --no-package-lock \
		@aws/cloudformation-validate@1.17.1

# Unpacked rather than installed, because only the lab's machines may run them.
bin/sshd: DEBS = openssh-server libwrap0 sudo
bin/bind9: DEBS = bind9 bind9-libs
bin/postgres: DEBS = postgresql-$(shell ls /usr/lib/postgresql | sort -n | tail -1)
bin/prometheus: DEBS = prometheus
bin/docker: DEBS = docker.io containerd libdevmapper1.02.1
bin/ufw: DEBS = ufw
bin/rclone: DEBS = rclone
bin/selinux: DEBS = policycoreutils selinux-utils selinux-policy-default
bin/sshd bin/bind9 bin/postgres bin/prometheus bin/docker bin/ufw bin/selinux bin/rclone:
	rm -rf $@.tmp && mkdir -p $@.tmp
	cd $@.tmp && fetch='apt-get -qq download $(DEBS)' && { $$fetch 2>/dev/null || { apt-get -qq update && $$fetch; }; }
	cd $@.tmp && for deb in *.deb; do dpkg -x $$deb . || exit; done && rm *.deb && chmod -R u-s .
	find $@.tmp/usr/share -mindepth 1 -maxdepth 1 ! -name postgresql ! -name selinux ! -name ufw -exec rm -r {} +
	mv $@.tmp $@

# The root file system of the lab's hosts with systemd. The go.mod keeps Go's tools out of it.
bin/systemd-host:
	@$(NEED) debootstrap:debootstrap
	rm -rf $@.tmp && mkdir -p bin
	debootstrap --variant=minbase --include=systemd,dbus,docker.io,docker-cli,iptables,procps,podman,nftables trixie $@.tmp >$@.log
	cd $@.tmp && rm etc/hostname var/cache/apt/archives/*.deb && : >etc/resolv.conf && touch go.mod
	mv $@.tmp $@

# Debian 13's firewalld, which locks its table, with the libraries that it needs for that.
bin/firewalld:
	@DEBIAN_SUITE=trixie sh dist/programs.sh packages $(notdir $(HOST)) $@ \
		firewalld python3-firewall python3-nftables libnftables1 libnftnl11 libc6

# Debian 11's nft, the oldest that must be able to list Shoal's rules.
bin/old-nft:
	@DEBIAN_SUITE=bullseye sh dist/programs.sh packages $(notdir $(HOST)) $@ nftables libnftables1 libnftnl11

bin/previous:
	rm -rf $@.tmp && git clone -q --no-checkout . $@.tmp && git -C $@.tmp checkout -q $(PREVIOUS_COMMIT)
	$(MAKE) -C $@.tmp build VERSION=$(PREVIOUS_VERSION)
	mv $@.tmp $@

include dist/client.mk
include dist/programs.mk
include dist/site.mk
