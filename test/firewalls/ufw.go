// Package firewalls gives tests Debian's real ufw and firewalld, which the Makefile unpacks into bin/. Each instance
// has a state folder of its own, and acts on the network namespace that its commands run in.
package firewalls

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"shoal.dev/shoal/test/need"
)

// NewUfw returns the path of a program "ufw" whose state is that of a fresh installation. root is the repository's.
func NewUfw(t testing.TB, root string) string {
	t.Helper()
	need.Programs(t, "iptables", "/usr/bin/python3")
	unpacked, dir := findUnpacked(t, root, "ufw"), t.TempDir()

	// What the package's postinst does.
	install := exec.Command("sh", "-ec",
		`cp -r "$0/etc" "$0/lib" .; cp "$0"/usr/share/ufw/iptables/*.rules "$0/usr/share/ufw/ufw.conf" etc/ufw
		sed -i "s|^IPT_SYSCTL=|&$PWD|" etc/default/ufw`, unpacked)
	install.Dir = dir
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("installing ufw: %v: %s", err, out)
	}

	return writeProgram(t, filepath.Join(dir, "ufw"), fmt.Sprintf(
		`PYTHONPATH='%[1]s/usr/lib/python3/dist-packages' exec /usr/bin/python3 '%[1]s/usr/sbin/ufw' `+
			`--rootdir='%[2]s' --datadir='%[2]s' "$@"`, unpacked, dir))
}

func findUnpacked(t testing.TB, root, name string) string {
	t.Helper()
	dir, err := filepath.Abs(filepath.Join(root, "bin", name))
	if err == nil {
		_, err = os.Stat(dir)
	}
	if err != nil {
		need.Missing(t, "%v: run make bin/%s", err, name)
	}

	return dir
}

func writeProgram(t testing.TB, path, script string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}
