# The download site. docs/internals/releasing.md describes these variables.

SITE_DIR     ?=
SITE_FROM    ?= dist/out
OPENPGP_KEYS ?=

SITE_NEEDS  = ssh-keygen:openssh-client gpg:gnupg gpg-agent:gpg-agent apt-ftparchive:apt-utils
SITE_NEEDS += createrepo_c:createrepo-c rpmsign:rpm
TEST_NEEDS += $(SITE_NEEDS) dnf:dnf wget:wget shellcheck:shellcheck

.PHONY: docs site

docs: toolchain ## the manual as a static site, into bin/docs
	@$(GOBUILD) -ldflags '$(LDFLAGS)' -o bin/ ./cmd/shoal
	@rm -rf bin/docs && bin/shoal manuals --site bin/docs
	@echo "The manual is in bin/docs. To read it in a browser: bin/shoal docs --web"

site: docs ## add dist/out to a download site: SITE_DIR=DIR SIGNING_KEY=FILE OPENPGP_KEYS=ID
	@$(GOBUILD) -o bin/ ./dist/site/mksite
	@[ -z '$(SITE_DIR)' ] || $(NEED) $(SITE_NEEDS)
	@umask 022 && bin/mksite -dir '$(SITE_DIR)' -from '$(SITE_FROM)' -key '$(SIGNING_KEY)' \
		-openpgp-keys '$(OPENPGP_KEYS)' -manual bin/docs -manual-version '$(VERSION)' $(if $(PARTIAL),-partial)
