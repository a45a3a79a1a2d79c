package cloud_test

import (
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestHostWithReadOnlyUsr installs, upgrades and removes Shoal on an immutable system.
func TestHostWithReadOnlyUsr(t *testing.T) {
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 1, Off: true}).BootBare(1)

	// The link stands for /opt/bin in the PATH of an SSH session.
	lt.OnMachine(1, `mount -t tmpfs -o mode=755 tmpfs /opt
		ln -s /opt/bin/shoal /usr/local/sbin/shoal
		mount -o remount,bind,ro /usr`)

	lt.Run("shoal up root@" + lt.Host(1).Addr)
	lt.Run("shoal service create --quiet --name web hello:1")
	lt.OnMachine(1, "cat /etc/systemd/system/shoal.service; shoal doctor || true",
		"ExecStart=/opt/bin/shoald", "built an image with a RUN step")

	newer := lt.PackNewer("newer", "")
	lt.Run("shoal upgrade --from newer")
	lt.OnMachine(1, "/opt/bin/shoald --version; shoal service ls", newer, "1/1")

	lt.OnMachine(1, `shoal uninstall --purge --yes; test -z "$(find /opt -type f)"`)
}
