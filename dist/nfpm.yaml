# The .deb and the .rpm. dist/pack appends the architecture, the version and the list of files.
name: shoal
description: |-
  container orchestrator with the commands and API of Docker Swarm
  Shoal runs containers on one machine or on a swarm of them. This package has
  the daemon and the client. It needs no Docker Engine.
section: admin
maintainer: The Shoal authors
license: Apache-2.0

recommends: [ca-certificates]
# Older versions brought these. A suggestion keeps apt autoremove from taking a running container's runtime.
suggests: [runc, crun, nftables, restic]

# dpkg passes these scripts an action, and rpm the number of versions that will be installed.
scripts:
  preinstall: dist/scripts/preinstall.sh
  postinstall: dist/scripts/postinstall.sh
  preremove: dist/scripts/preremove.sh
  postremove: dist/scripts/postremove.sh

rpm:
  compression: zstd
  buildhost: localhost # for reproducible builds

overrides:
  rpm:
    recommends: [ca-certificates, "(container-selinux if selinux-policy-targeted)"]
