package cloud_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

// TestHosts runs one story on each kind of single server that the lab can imitate.
func TestHosts(t *testing.T) {
	for _, row := range []struct {
		name, fileSystem string
		variant          lab.Variant
	}{
		{"ext4", "", ""},
		{"xfs", "xfs", ""},
		{"btrfs", "btrfs", ""},
		{"no memory controller", "", lab.NoMemoryController},
		{"user namespace", "", lab.UserNamespace},
	} {
		t.Run(row.name, func(t *testing.T) {
			if row.fileSystem != "" {
				requireFileSystem(t, row.fileSystem)
			}

			d := e2e.DiskFaultLab{YearLab: e2e.NewYearLab(e2e.OpenLab(t), lab.Options{
				Small:    &lab.SmallServer{Disk: 1 << 30, FileSystem: row.fileSystem},
				Variants: map[int]lab.Variant{1: row.variant},
			})}
			wantOutput(d.TestLab, 1, []string{"doctor"}, "built an image with a RUN step")
			deployLimitedStack(d.TestLab)
			checkBackupAndRestore(d)
			checkFullDiskAndPowerCut(d)
		})
	}
}

func requireFileSystem(t *testing.T, name string) {
	need.Programs(t, "mkfs."+name)
	if known, _ := os.ReadFile("/proc/filesystems"); !strings.Contains(string(known), "\t"+name+"\n") {
		t.Skipf("the kernel has no %s; try modprobe %[1]s", name)
	}
}

func checkBackupAndRestore(d e2e.DiskFaultLab) {
	repository := d.Host(1).Dir + "/repository" // which is not on the host's small disk
	d.CLI(1, "exec", "shop_web.1", "sh", "-c", "echo saved >/data/note; chown 70 /data/note")
	d.CLI(1, "backup", "create", "--all", "--keep", "all", "far", repository)
	d.CLI(1, "volume", "backup", "shop_data")

	d.CLI(1, "exec", "shop_web.1", "rm", "/data/note")
	d.CLI(1, "volume", "restore", "--yes", "shop_data")
	d.WaitForOutput("70 saved", "exec", "shop_web.1", "sh", "-c", "stat -c %u /data/note; cat /data/note")
}

// checkFullDiskAndPowerCut has a task fill the disk for good. The swarm must accept changes, before and after a boot.
func checkFullDiskAndPowerCut(d e2e.DiskFaultLab) {
	const fill = `exec 2>/dev/null; while fallocate -l 16M /v/$RANDOM$RANDOM; do :; done
		while :; do cat /dev/zero >>/v/rest; usleep 20000; done`
	d.CLI(1, "create", "--name", "old", "busybox")
	d.WantAlertAfter(func(n int) error {
		_, err := d.TryCLI(n, "service", "create", "--detach", "--name", "hog", "--mount", "source=junk,target=/v",
			"--stop-signal", "KILL", "busybox", "sh", "-c", fill)
		return err
	}, "no space left")

	for i := range 20 {
		d.CLI(1, "service", "update", "--detach", "--label-add", fmt.Sprint("change=", i), "hog")
	}
	d.WaitForOutput("old <nil>", "rm", "old")
	d.WaitForSite()

	d.Check(d.CutPower(d.T.Context(), 1))
	d.Check(d.Start(d.T.Context(), 1))
	d.WaitForSite()

	d.CLI(1, "service", "rm", "hog")
	d.WaitForOutput("junk <nil>", "volume", "rm", "junk")
	d.WaitForOutput("saved", "exec", "shop_web.1", "cat", "/data/note")
}
