# The programs of others that a release carries beside shoald. After changing a version, run make licenses.

RUNC   = github.com/opencontainers/runc@v1.5.4
RESTIC = 0.18.0

# Debian's source package. Only the makers' archive in it is built, so a release stops at a revision with new patches.
CRUN_SOURCE = 1.21-1

# restic, crun's source, and the C libraries that the runtimes are linked with, are this Debian's.
DEBIAN_SUITE = trixie

CARRIED     = shoal-runc shoal-crun shoal-restic
HOST        = linux/$(shell uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
CROSS_DIRS  = $(subst /,_,$(filter-out $(HOST),$(filter linux/%,$(TARGETS))))
CROSS_BUILT = $(foreach dir,$(CROSS_DIRS),$(CARRIED:%=bin/$(dir)/%))

# They are optimized for the tests too, since a release takes the files that it finds.
CARRY  = GOFLAGS="$$GOFLAGS $(OPTIMIZED)" $(FEWER_GCS)
CARRY += RUNC=$(RUNC) CRUN_SOURCE=$(CRUN_SOURCE) RESTIC=$(RESTIC) DEBIAN_SUITE=$(DEBIAN_SUITE) sh dist/programs.sh

##@ Releases

.PHONY: programs host-programs licenses

programs: host-programs $(CROSS_BUILT) ## runc, crun and restic; host-programs for this machine alone

host-programs: toolchain $(CARRIED:%=bin/%)

$(CARRIED:%=bin/%): dist/programs.mk dist/programs.sh
	@$(CARRY) $(@F) $(notdir $(HOST)) $@

bin/linux_%/shoal-runc: dist/programs.mk dist/programs.sh
	@$(CARRY) $(@F) $* $@

bin/linux_%/shoal-crun: dist/programs.mk dist/programs.sh
	@$(CARRY) $(@F) $* $@

bin/linux_%/shoal-restic: dist/programs.mk dist/programs.sh
	@$(CARRY) $(@F) $* $@

licenses: host-programs ## write their licenses into dist/licenses
	@$(CARRY) licenses $(notdir $(HOST)) dist/licenses

# What the GPL and the LGPL have a release offer.
bin/shoal-runtime-sources.tar: bin/shoal-runc bin/shoal-crun dist/licenses/README
	@$(CARRY) sources $(notdir $(HOST)) $@
