package upgrade_test

import (
	"context"
	"runtime"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// uninstallPackage fails unless `shoal uninstall` removes the package with its containers, and leaves the swarm's data.
const uninstallPackage = `
. test/debian/check.sh
container=$(pid_of "$(shoal ps -q)")
must shoal uninstall
check "the container has ended" no holds alive "$container"
check "the package is removed" config-files dpkg --status shoal
must dpkg --install "$packages"/shoal_1.0.0_*.deb
check "the service is back" hostname: curl -sm 2 127.0.0.1:8000
check "and nothing waits for a purge" no holds test -e /usr/lib/shoal`

// purgeBesideOthers fails if a purge takes an administrator's program, table or files for Shoal's.
const purgeBesideOthers = `
cp /usr/bin/sleep /usr/local/bin/shoal-backup
/usr/local/bin/shoal-backup 1000 >/dev/null 2>&1 &
nft add table inet shoal_firewall
dpkg --remove shoal
umount --lazy /var/lib/shoal
rm -rf /var/lib/shoal
ln -s precious /var/lib/shoal
dpkg --purge shoal
grep '^State:.[^ZT]' /proc/$!/status
kill $!
nft list table inet shoal_firewall
test -e /var/lib/precious/file
test ! -e /usr/lib/shoal
test -z "$(ip link show type bridge)"`

// TestPackage installs, upgrades, removes and purges the .deb with apt. The steps are in debian/package.sh.
func TestPackage(t *testing.T) {
	need.Programs(t, "dpkg")

	tl := e2e.NewLabWith(t, lab.Options{Nodes: 1, Off: true})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()

	packages := t.TempDir()
	for _, version := range []string{"1.0.0-rc.1", "1.0.0"} {
		pack := tl.Command(ctx, 0, "bin/pack", "-fast", "-formats", "deb", "-version", version,
			"-out", packages, "linux/"+runtime.GOARCH)
		if out, err := pack.CombinedOutput(); err != nil {
			t.Fatalf("%v (run make build bin/nfpm)\n%s", err, out)
		}
	}

	tl.BootAll()
	run := func(args ...string) (string, error) {
		inside := e2e.EnterMachine(tl.Lab, 1, tl.Root, args...)
		if len(inside) == len(args) {
			t.Fatal("the machine is down, and the command must not run outside it")
		}

		out, err := tl.Command(ctx, 1, inside...).CombinedOutput()
		return string(out), err
	}

	out, err := run("env", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", "DOCKER_CONFIG="+t.TempDir(), "packages="+packages,
		"sh", "-uc", ". test/debian/check.sh; . test/debian/package.sh")
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	out, err = run("make", "install")
	if err == nil || !strings.Contains(out, "installed as a package") {
		t.Errorf("make install beside the package: %v\n%s", err, out)
	}

	out, err = run("env", "PATH=/usr/sbin:/usr/bin", "packages="+packages, "sh", "-uc", uninstallPackage)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	if out, err := run("env", "PATH=/usr/sbin:/usr/bin", "sh", "-exc", purgeBesideOthers); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
