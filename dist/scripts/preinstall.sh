#!/bin/sh
# Refuses a machine with another installation, whose programs and unit would take precedence over the package's.
set -e

case $1 in
install | 1) ;;
*) exit 0 ;;
esac

unit=/etc/systemd/system/shoal.service
if [ -e /usr/local/bin/shoald ] || grep -qs '^ExecStart=/usr/local/' $unit; then
	cat >&2 <<-EOF
		Shoal is already installed in /usr/local. To switch to the package, run these
		commands as root and install it again. Containers and data are kept.
		    systemctl disable --now shoal
		    rm -f $unit /usr/local/bin/shoal
		    rm -f /usr/local/bin/shoald /usr/local/bin/containerd-shim-shoal-v1
		    rm -f /usr/local/bin/shoal-edge /usr/local/bin/shoal-init
		    rm -f /usr/local/bin/shoal-wireguard /usr/local/bin/shoal-aws
		    rm -f /usr/local/bin/shoal-runc /usr/local/bin/shoal-crun
		    rm -f /usr/local/bin/shoal-restic /usr/local/bin/shoal-buildkit
		    rm -rf /usr/local/share/shoal /usr/local/share/doc/shoal
		    rm -f /usr/local/share/man/man1/shoal*
	EOF
	exit 1
fi

# For postinstall.sh, to which dpkg presents an installation after a removal as an upgrade.
touch /run/shoal.installing
