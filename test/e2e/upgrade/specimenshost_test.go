package upgrade_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

const (
	// specimensDir has a folder for each release; see its README.
	specimensDir = "test/e2e/upgrade/testdata/specimens"
	// specimenHome is where a host has the projects and the backup. The stored data names paths below it.
	specimenHome = "/var/lib/specimen"
	// specimenGitAddr and specimenGitURL are the source of the stack blog. Only TestMakeSpecimen serves it.
	specimenGitAddr = lab.ClientAddr + ":8443"
	specimenGitURL  = "https://" + specimenGitAddr + "/blog"
)

// specimenBoot takes the folder of the programs, specimenHome, and commands that run before the daemon starts.
const specimenBoot = `set -e
cp %[1]q/shoal* %[1]q/containerd-shim-shoal-v1 /usr/local/bin
mkdir -p %[2]s /etc/shoal
cd %[2]s
%[3]s
echo {} >/etc/shoal/daemon.json
echo ExecStart=/usr/local/bin/shoald --config-file /etc/shoal/daemon.json >/etc/systemd/system/shoal.service
systemctl start shoal
`

// specimenHost is a machine with Shoal at its default paths. Stored data names its own paths, so it could not move
// between the folders that the lab's usual hosts have.
type specimenHost struct {
	*e2e.TestLab
	n int
}

// newSpecimenLab returns a lab with two hosts that are off, and with the specimens' images in its registry.
func newSpecimenLab(t *testing.T) *e2e.TestLab {
	if runtime.GOARCH != "amd64" {
		t.Skip("the specimens are from amd64")
	}
	need.Programs(t, "curl", "restic", "zstd", "/bin/busybox")

	tl := e2e.OpenLab(t)
	tl.Images = filepath.Join(specimensDir, "images")
	tl.Check(tl.Up(t.Context(), lab.Options{Nodes: 2, Off: true}))
	return tl
}

// bootSpecimenHost boots host n with an empty disk, runs the commands of prepare, and starts the daemon from bin.
func bootSpecimenHost(tl *e2e.TestLab, n int, prepare string) specimenHost {
	tl.T.Helper()
	script := fmt.Sprintf(specimenBoot, filepath.Join(tl.Root, "bin"), specimenHome, prepare)
	tl.Check(e2e.BootWithScript(tl.T.Context(), tl.Lab, n, script))
	return specimenHost{tl, n}
}

// try runs a script on the host, in specimenHome, and returns all that it has printed.
func (h specimenHost) try(ctx context.Context, script string) (string, error) {
	pid, err := os.ReadFile(filepath.Join(h.Host(h.n).Run, "mounts.pid"))
	if err != nil {
		return "", err
	}

	cmd := h.Command(ctx, h.n, "nsenter", "--mount", "--target", strings.TrimSpace(string(pid)),
		"sh", "-ec", "cd "+specimenHome+"; "+script)
	cmd.Env = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/var/lib/home"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("on node%d, %s: %w\n%s", h.n, script, err, out)
	}

	return string(out), err
}

// run is like try, but logs the output, and fails the test on an error.
func (h specimenHost) run(script string) string {
	h.T.Helper()
	ctx, cancel := context.WithTimeout(h.T.Context(), 10*time.Minute)
	defer cancel()

	began := time.Now()
	out, err := h.try(ctx, script)
	h.Check(err)
	h.T.Logf("%.1f s: %s\n%s", time.Since(began).Seconds(), script, out)
	return out
}

// waitPrints waits until a script prints exactly want.
func (h specimenHost) waitPrints(script, want string) {
	h.T.Helper()
	h.WaitFor(30*time.Second, script, func(ctx context.Context) error {
		got, err := h.try(ctx, script)
		if err == nil && got != want {
			err = fmt.Errorf("got %q, want %q", got, want)
		}

		return err
	})
}
