package volume_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

// crashAtStart is the script of a worker's bad release.
const crashAtStart = "echo crash >>/data/log; exit 1"

func deployWorker(tl *e2e.TestLab, name string) *e2e.WorkerProject {
	p := &e2e.WorkerProject{TestLab: tl, Name: name, WorkDir: tl.T.TempDir()}
	tl.Check(os.WriteFile(filepath.Join(p.WorkDir, "compose.yaml"), fmt.Appendf(nil, e2e.WorkerStack, name), 0o600))
	tl.CLI(1, p.PrepareRelease(e2e.SoundWorker)...)
	return p
}

// TestFailedDeploysLeaveAVolumeOnItsDisk fails twice with a disk mounted at _data, and then restores the volume onto
// that disk.
func TestFailedDeploysLeaveAVolumeOnItsDisk(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	p := deployWorker(tl, "disk")

	data, disk := p.VolumeDir("")+"/_data", filepath.Join(tl.Host(1).Data, "disk")
	tl.CLI(1, "service", "scale", "disk_worker=0")
	tl.RunOn(1, fmt.Sprintf("cp -a %s %s && mount --bind %[2]s %[1]s", data, disk))
	tl.CLI(1, "service", "scale", "disk_worker=1")

	p.FailRelease(crashAtStart, "was rolled back", "/data/log changed while the new version ran, but at most")
	p.FailRelease("head -c 9 /dev/zero >/data/pages; "+crashAtStart,
		"disk_worker stays", "volume disk_data has a disk of its own", data)
	tl.RunOn(1, fmt.Sprintf("grep old %s/log && test %[1]s -ef %s && test ! -e %s", disk, data, p.VolumeDir("@1")))

	tl.CLI(1, "stack", "rollback", "--with-data", "--yes", "disk")
	tl.RunOn(1, fmt.Sprintf("test %s -ef %s && grep old %[1]s/log && test ! -e %[1]s/pages", disk, data))
	tl.RunOn(1, fmt.Sprintf("test -e %s/_data/pages", p.VolumeDir("@1")))
}

// TestFailedDeploysKeepFinishedJobs has a worker take jobs and crash: first before it listens, and then after that.
func TestFailedDeploysKeepFinishedJobs(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	p := deployWorker(tl, "jobs")

	p.FailRelease(e2e.TakeJob+"; exit 1", "was rolled back", "but at most by appended text, which stays")
	p.FailRelease(crashAtStart, "was rolled back", "jobs_data@1")
	p.FailRelease(crashAtStart, "was rolled back", "jobs_data@2")
	tl.RunOn(1, fmt.Sprintf("grep job %s/_data/log && ! grep crash %[1]s/_data/log", p.VolumeDir("")))

	p.FailRelease("httpd -p 9100; "+e2e.TakeJob+"; sleep 2; exit 1", "jobs_worker stays")
	tl.RunOn(1, "test ! -e "+p.VolumeDir("@1")) // only the newest replaced data is kept
}
