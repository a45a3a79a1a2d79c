# The programs of others that a release carries beside shoald (ADR 45). After changing a version, run make licenses.

RUNC   = github.com/opencontainers/runc@v1.5.4
RESTIC = 0.18.0

# restic, and the C libraries that runc is linked with, are this Debian's.
DEBIAN_SUITE = trixie

CARRIED     = shoal-runc shoal-restic
CARRY       = RUNC=$(RUNC) RESTIC=$(RESTIC) DEBIAN_SUITE=$(DEBIAN_SUITE) sh dist/programs.sh
HOST        = linux/$(shell uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
CROSS_DIRS  = $(subst /,_,$(filter-out $(HOST),$(filter linux/%,$(TARGETS))))
CROSS_BUILT = $(foreach dir,$(CROSS_DIRS),$(CARRIED:%=bin/$(dir)/%))

##@ Releases

.PHONY: programs host-programs licenses

programs: host-programs $(CROSS_BUILT) ## shoal-runc and shoal-restic; host-programs for this machine alone

host-programs: toolchain $(CARRIED:%=bin/%)

$(CARRIED:%=bin/%): dist/programs.mk dist/programs.sh
	@$(CARRY) $(@F) $(notdir $(HOST)) $@

bin/linux_%/shoal-runc: dist/programs.mk dist/programs.sh
	@$(CARRY) $(@F) $* $@

bin/linux_%/shoal-restic: dist/programs.mk dist/programs.sh
	@$(CARRY) $(@F) $* $@

licenses: host-programs ## write their licenses into dist/licenses
	@$(CARRY) licenses $(notdir $(HOST)) dist/licenses

# What the LGPL has a release offer.
bin/shoal-runc-sources.tar: bin/shoal-runc dist/licenses/README
	@$(CARRY) sources $(notdir $(HOST)) $@
