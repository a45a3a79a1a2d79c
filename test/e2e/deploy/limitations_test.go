package deploy_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

const notesStack = `name: notes
services:
  web:
    build: .
    init: true
    ports: ["8080:80"]
    volumes: ["%s:/data"]
    deploy: {update_config: {monitor: 1s}}
volumes: {data: }
`

// TestPlanNamesWhatAHostFolderCosts follows the plan's remedy, after which a release that damages the data goes back.
func TestPlanNamesWhatAHostFolderCosts(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)

	const serve = "echo old >/data/pages; exec httpd -f -h /data"
	p := &e2e.WorkerProject{TestLab: tl, Name: "notes", WorkDir: t.TempDir()}
	deploy := func(source string, flags ...string) string {
		tl.Check(os.WriteFile(filepath.Join(p.WorkDir, "compose.yaml"), fmt.Appendf(nil, notesStack, source), 0o600))
		out := tl.CLI(1, append(p.PrepareRelease(serve), flags...)...)
		t.Log(out)
		return strings.Join(strings.Fields(out), " ")
	}

	folder := filepath.Join(tl.Host(1).Data, "notes")
	want := "automatic rollback and undo of data: Shoal takes no checkpoint of the host's " + folder
	if out := deploy(folder); !strings.Contains(out, want) {
		t.Errorf("the first deploy lacks %q", want)
	}
	if out := deploy("data", "--allow", "data"); strings.Contains(out, "Not guaranteed") {
		t.Error("a named volume has a limitation")
	}

	p.FailRelease("head -c 9 /dev/zero >/data/pages; exit 1", "was rolled back", "notes_data@1")
}

const unhealthyUntilSetUp = `name: wiki
services:
  web:
    image: busybox
    command: httpd -f
    init: true
    ports: ["8080:80"]
    healthcheck: {test: test -e /installed, interval: 1s, retries: 100}
    deploy:
      labels: {shoal.ready.timeout: 3s}
      update_config: {monitor: 1s}
`

// TestFailureNamesTheWayToASetupPage deploys an application that is unhealthy until its page is opened.
func TestFailureNamesTheWayToASetupPage(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)

	file := tl.WriteTempFile(unhealthyUntilSetUp)
	tl.WantRefusal(1, []string{"gets no request", "{disable:"}, "deploy", "-f", file)

	override := tl.WriteTempFile("services: {web: {healthcheck: {disable: true}}}")
	tl.CLI(1, "deploy", "-f", file, "-f", override)
}
