package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// WorkerStack is a Compose file with a worker that has a volume. It takes the stack's name.
const WorkerStack = `name: %s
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
	SoundWorker = "echo old >>/data/log; exec httpd -f -p 9100"
	TakeJob     = "wget -qO- queue/hostname >/dev/null && echo job >>/data/log"
)

// WorkerProject is a stack whose worker has a volume and a port for metrics.
type WorkerProject struct {
	*TestLab
	Name, WorkDir string
	releases      int
}

// PrepareRelease writes the Dockerfile of a new image, and returns the arguments that deploy it.
func (p *WorkerProject) PrepareRelease(script string) []string {
	p.releases++
	dockerfile := fmt.Sprintf("FROM busybox\nENV RELEASE=%d\nCMD [\"sh\", \"-c\", %q]\n", p.releases, script)
	p.Check(os.WriteFile(filepath.Join(p.WorkDir, "Dockerfile"), []byte(dockerfile), 0o600))
	return []string{"deploy", "-f", filepath.Join(p.WorkDir, "compose.yaml")}
}

// FailRelease deploys a script that crashes, and checks the phrases of the output however its lines are wrapped.
func (p *WorkerProject) FailRelease(script string, phrases ...string) {
	p.T.Helper()
	out, err := p.TryCLI(1, p.PrepareRelease(script)...)
	if err == nil {
		p.T.Fatalf("the deploy of %q has succeeded:\n%s", script, out)
	}

	p.T.Log(err)
	for _, phrase := range phrases {
		if !strings.Contains(strings.Join(strings.Fields(err.Error()), " "), phrase) {
			p.T.Errorf("the output lacks %q", phrase)
		}
	}
}

// VolumeDir returns the folder of the worker's volume, or with a suffix such as "@1" that of its set-aside data.
func (p *WorkerProject) VolumeDir(suffix string) string {
	return filepath.Join(p.Host(1).Data, "engine/volumes", p.Name+"_data"+suffix)
}

// Folder is a project of the stack "shop" that a test deploys again and again.
type Folder struct {
	*TestLab
	WorkDir string
}

// NewFolder returns an empty folder for a project.
func (tl *TestLab) NewFolder() Folder { return Folder{tl, tl.T.TempDir()} }

// Write writes a file into the folder.
func (f Folder) Write(name, text string) {
	f.Check(os.WriteFile(filepath.Join(f.WorkDir, name), []byte(text), 0o644))
}

// Deploy deploys the text of a Compose file as the stack shop, and returns the output.
func (f Folder) Deploy(compose string, flags ...string) string {
	f.T.Helper()
	f.Write("compose.yaml", compose)

	ctx, cancel := context.WithTimeout(f.T.Context(), 4*time.Minute)
	defer cancel()

	args := []string{"deploy", "-p", "shop", "--timeout", "3m", "-f", filepath.Join(f.WorkDir, "compose.yaml")}
	out, err := f.Shoal(ctx, 1, append(args, flags...)...)
	f.Check(err)
	return out
}
