package firewalls

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/test/need"
)

// StartFirewalld runs firewalld in the network namespace at a path until the test ends, with these lines in place of
// its firewalld.conf. A private bus becomes the test's system bus. It returns the path of a program "firewall-cmd".
func StartFirewalld(t testing.TB, root, namespace, conf string) string {
	t.Helper()
	need.Programs(t, "dbus-daemon", "/usr/bin/python3", "nsenter", "unshare")
	unpacked, dir := findUnpacked(t, root, "firewalld"), t.TempDir()
	conf += "\nDefaultZone=public\n"
	if err := os.WriteFile(filepath.Join(dir, "firewalld.conf"), []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}

	startBus(t)

	// Locking its table takes Debian 13's libnftables, and so its libc.
	python := fmt.Sprintf(`env PYTHONPATH='%[1]s/usr/lib/python3/dist-packages' '%[1]s'/usr/lib/*-gnu/ld-linux-* `+
		`--library-path '%[1]s'/usr/lib/*-gnu /usr/bin/python3 '%[1]s'`, unpacked)
	start(t, exec.Command("nsenter", "--net="+namespace, "unshare", "--mount", "sh", "-ec",
		"mount -t tmpfs none /run; exec "+python+`/usr/sbin/firewalld --nofork --nopid --log-target console `+
			`--system-config "$0" --default-config "$1/usr/lib/firewalld" >&2`, dir, unpacked))

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	program := writeProgram(t, filepath.Join(dir, "firewall-cmd"), "exec "+python+`/usr/bin/firewall-cmd "$@"`)
	for exec.CommandContext(ctx, program, "--state").Run() != nil {
		select {
		case <-ctx.Done():
			t.Fatal("firewalld does not start")
		case <-wait.Tick(200 * time.Millisecond):
		}
	}

	return program
}

func startBus(t testing.TB) {
	t.Helper()
	bus := exec.Command("dbus-daemon", "--session", "--print-address")
	out, err := bus.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	start(t, bus)
	address, _, err := bufio.NewReader(out).ReadLine()
	if err != nil {
		t.Fatalf("dbus-daemon has printed no address: %v", err)
	}

	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", string(address))
}

// start runs a program until the test ends, and shows its log after a failure.
func start(t testing.TB, cmd *exec.Cmd) {
	t.Helper()
	var log bytes.Buffer
	cmd.Stderr = &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have exited
		if err := cmd.Wait(); t.Failed() {
			t.Logf("%s: %v\n%s", cmd.Args[0], err, &log)
		}
	})
}
