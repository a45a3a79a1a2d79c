package lab_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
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

			d := diskFaultLab{newYearLab(openTestLab(t), lab.Options{
				Small:    &lab.SmallServer{Disk: 1 << 30, FileSystem: row.fileSystem},
				Variants: map[int]lab.Variant{1: row.variant},
			})}
			d.wantOutput(1, []string{"doctor"}, "built an image with a RUN step")
			d.deployLimitedStack()
			d.checkBackupAndRestore()
			d.checkFullDiskAndPowerCut()
		})
	}
}

func requireFileSystem(t *testing.T, name string) {
	need.Programs(t, "mkfs."+name)
	if known, _ := os.ReadFile("/proc/filesystems"); !strings.Contains(string(known), "\t"+name+"\n") {
		t.Skipf("the kernel has no %s; try modprobe %[1]s", name)
	}
}

func (d diskFaultLab) checkBackupAndRestore() {
	repository := d.Host(1).Dir + "/repository" // which is not on the host's small disk
	d.shoal(1, "exec", "shop_web.1", "sh", "-c", "echo saved >/data/note; chown 70 /data/note")
	d.shoal(1, "backup", "create", "--all", "--keep", "all", "far", repository)
	d.shoal(1, "volume", "backup", "shop_data")

	d.shoal(1, "exec", "shop_web.1", "rm", "/data/note")
	d.shoal(1, "volume", "restore", "--yes", "shop_data")
	d.waitForOutput("70 saved", "exec", "shop_web.1", "sh", "-c", "stat -c %u /data/note; cat /data/note")
}

// checkFullDiskAndPowerCut has a task fill the disk for good. The swarm must accept changes, before and after a boot.
func (d diskFaultLab) checkFullDiskAndPowerCut() {
	const fill = `exec 2>/dev/null; while fallocate -l 16M /v/$RANDOM$RANDOM; do :; done
		while :; do cat /dev/zero >>/v/rest; usleep 20000; done`
	d.shoal(1, "create", "--name", "old", "busybox")
	d.wantAlertAfter(func(n int) error {
		_, err := d.tryShoal(n, "service", "create", "--detach", "--name", "hog", "--mount", "source=junk,target=/v",
			"--stop-signal", "KILL", "busybox", "sh", "-c", fill)
		return err
	}, "no space left")

	for i := range 20 {
		d.shoal(1, "service", "update", "--detach", "--label-add", fmt.Sprint("change=", i), "hog")
	}
	d.waitForOutput("old <nil>", "rm", "old")
	d.waitForSite()

	d.check(d.CutPower(d.t.Context(), 1))
	d.check(d.Start(d.t.Context(), 1))
	d.waitForSite()

	d.shoal(1, "service", "rm", "hog")
	d.waitForOutput("junk <nil>", "volume", "rm", "junk")
	d.waitForOutput("saved", "exec", "shop_web.1", "cat", "/data/note")
}
