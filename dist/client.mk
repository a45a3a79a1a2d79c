# The client with the daemon for the servers, from any system that has Go.

CLIENT  ?= $(HOST_TARGET)
SERVERS ?= amd64 arm64

# Where the makers of runc, crun and restic publish them.
PROGRAMS_SITE ?= https://github.com

# build makes them as a release does, download takes the makers' binaries, and auto builds where it can.
PROGRAMS_FROM ?= auto
GET_CARRIED    = sh dist/carry.sh '$(PROGRAMS_FROM)' '$(PROGRAMS_SITE)'

# The client with which make image builds, such as "sudo docker".
DOCKER ?= docker

HOST_TARGET = $(shell go env GOHOSTOS)/$(shell go env GOHOSTARCH)

##@ For real machines

.PHONY: client image compile

client: export GOTOOLCHAIN = $(RELEASE_GO)
client: toolchain ## your client with the daemon, into bin/client: SERVERS=amd64
	@go version || { echo "To build with the installed Go instead, add RELEASE_GO=local." >&2; exit 1; }
	@$(GOBUILD) -o bin/ ./dist/fetch
	@set -e; carried=$$($(GET_CARRIED) $(SERVERS)); servers='$(SERVERS:%=linux/%)'; \
	$(MAKE) --no-print-directory compile bin/nfpm TARGETS="$(CLIENT) $$servers" BUNDLES=$(CLIENT); \
	echo "Packing"; rm -rf bin/client; \
	bin/pack -client $(CLIENT) -carried "$$carried" -out bin/client $$servers
	@echo 'Now: export PATH="$$PWD/bin/client:$$PATH"; shoal up root@HOST'

image: toolchain ## the Docker image "shoal", a one-node swarm to try
	@$(DOCKER) version >/dev/null || { echo "This needs Docker. If that needs root: DOCKER='sudo docker'" >&2; exit 1; }
	@$(GOBUILD) -o bin/ ./dist/fetch
	@set -e; arch=$(notdir $(HOST_TARGET)); fetched=$$($(GET_CARRIED) $$arch); \
	$(MAKE) --no-print-directory compile TARGETS=linux/$$arch; \
	if [ linux/$$arch = $(HOST_TARGET) ]; then programs=bin; else programs=bin/linux_$$arch; fi; \
	if [ -n "$$fetched" ]; then carried=$$fetched/$$arch; else carried=$$programs; fi; \
	sh dist/image/build.sh $$programs $$carried $(DOCKER)
	@echo 'Now: $(DOCKER) run -it --name shoal --privileged -p 127.0.0.1:8080:8080 -p 127.0.0.1:9000:9000 shoal'

# The programs of TARGETS, and those that pack them. BUNDLES lists those of TARGETS that get a bundle of the client.
compile:
	@echo "Building for this machine; the first time, that takes some minutes."
	@$(GOBUILD) -ldflags '$(LDFLAGS)' -o bin/ ./cmd/shoal ./dist/pack
	@set -e; for target in $(sort $(TARGETS)); do \
		echo "Building $$target"; \
		export GOOS=$${target%/*} GOARCH=$${target#*/}; \
		if [ $$GOOS = linux ]; then programs='$(MAIN_PACKAGES)'; else programs=./cmd/shoal; fi; \
		if [ $$target = $(HOST_TARGET) ]; then out=bin; else out=bin/$${GOOS}_$$GOARCH; fi; \
		case ' $(BUNDLES) ' in *" $$target "*) programs="$$programs ./cmd/shoal-cloud" ;; esac; \
		$(GOBUILD) -ldflags '$(LDFLAGS)' -o $$out/ $$programs; \
		[ $$GOOS != linux ] || $(GOBUILD) -ldflags '$(LDFLAGS)' -o $$out/ $(SHIM); \
	done
