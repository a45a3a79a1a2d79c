package lab_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const workerStack = `name: %s
services:
  queue: {image: busybox, init: true, command: httpd -f -h /etc -p 80}
  worker:
    build: .
    init: true
    volumes: ["data:/data"]
    depends_on: [queue]
volumes: {data: }
`

// The scripts of a worker's releases.
const (
	soundWorker  = "echo old >>/data/log; exec httpd -f -p 9100"
	takeJob      = "wget -qO- queue/hostname >/dev/null && echo job >>/data/log"
	crashAtStart = "echo crash >>/data/log; exit 1"
)

// workerProject is a stack whose worker has a volume and a port for metrics.
type workerProject struct {
	*testLab
	name, dir string
	releases  int
}

func (tl *testLab) deployWorker(name string) *workerProject {
	p := &workerProject{testLab: tl, name: name, dir: tl.t.TempDir()}
	tl.check(os.WriteFile(filepath.Join(p.dir, "compose.yaml"), fmt.Appendf(nil, workerStack, name), 0o600))
	tl.shoal(1, p.prepareRelease(soundWorker)...)
	return p
}

// prepareRelease writes the Dockerfile of a new image, and returns the arguments that deploy it.
func (p *workerProject) prepareRelease(script string) []string {
	p.releases++
	dockerfile := fmt.Sprintf("FROM busybox\nENV RELEASE=%d\nCMD [\"sh\", \"-c\", %q]\n", p.releases, script)
	p.check(os.WriteFile(filepath.Join(p.dir, "Dockerfile"), []byte(dockerfile), 0o600))
	return []string{"deploy", "-f", filepath.Join(p.dir, "compose.yaml")}
}

// failRelease deploys a script that crashes, and checks the phrases of the output however its lines are wrapped.
func (p *workerProject) failRelease(script string, phrases ...string) {
	p.t.Helper()
	out, err := p.tryShoal(1, p.prepareRelease(script)...)
	if err == nil {
		p.t.Fatalf("the deploy of %q has succeeded:\n%s", script, out)
	}

	p.t.Log(err)
	for _, phrase := range phrases {
		if !strings.Contains(strings.Join(strings.Fields(err.Error()), " "), phrase) {
			p.t.Errorf("the output lacks %q", phrase)
		}
	}
}

// volumeDir returns the folder of the worker's volume, or with a suffix such as "@1" that of its set-aside data.
func (p *workerProject) volumeDir(suffix string) string {
	return filepath.Join(p.Host(1).Data, "engine/volumes", p.name+"_data"+suffix)
}

// TestFailedDeploysLeaveAVolumeOnItsDisk fails twice with a disk mounted at _data, and then restores the volume onto
// that disk.
func TestFailedDeploysLeaveAVolumeOnItsDisk(t *testing.T) {
	tl := newTestLab(t, 1)
	tl.createSwarm(1, 1)
	p := tl.deployWorker("disk")

	data, disk := p.volumeDir("")+"/_data", filepath.Join(tl.Host(1).Data, "disk")
	tl.shoal(1, "service", "scale", "disk_worker=0")
	tl.runOn(1, fmt.Sprintf("cp -a %s %s && mount --bind %[2]s %[1]s", data, disk))
	tl.shoal(1, "service", "scale", "disk_worker=1")

	p.failRelease(crashAtStart, "was rolled back", "/data/log changed while the new version ran, but at most")
	p.failRelease("head -c 9 /dev/zero >/data/pages; "+crashAtStart,
		"disk_worker stays", "volume disk_data has a disk of its own", data)
	tl.runOn(1, fmt.Sprintf("grep old %s/log && test %[1]s -ef %s && test ! -e %s", disk, data, p.volumeDir("@1")))

	tl.shoal(1, "stack", "rollback", "--with-data", "--yes", "disk")
	tl.runOn(1, fmt.Sprintf("test %s -ef %s && grep old %[1]s/log && test ! -e %[1]s/pages", disk, data))
	tl.runOn(1, fmt.Sprintf("test -e %s/_data/pages", p.volumeDir("@1")))
}

// TestFailedDeploysKeepFinishedJobs has a worker take jobs and crash: first before it listens, and then after that.
func TestFailedDeploysKeepFinishedJobs(t *testing.T) {
	tl := newTestLab(t, 1)
	tl.createSwarm(1, 1)
	p := tl.deployWorker("jobs")

	p.failRelease(takeJob+"; exit 1", "was rolled back", "but at most by appended text, which stays")
	p.failRelease(crashAtStart, "was rolled back", "jobs_data@1")
	p.failRelease(crashAtStart, "was rolled back", "jobs_data@2")
	tl.runOn(1, fmt.Sprintf("grep job %s/_data/log && ! grep crash %[1]s/_data/log", p.volumeDir("")))

	p.failRelease("httpd -p 9100; "+takeJob+"; sleep 2; exit 1", "jobs_worker stays")
	tl.runOn(1, "test ! -e "+p.volumeDir("@1")) // only the newest replaced data is kept
}
