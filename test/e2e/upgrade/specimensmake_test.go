package upgrade_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/gitserver"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

const specimenBlog = `services:
  web:
    image: specimen:1
    volumes: ["/bin/busybox:/bin/busybox:ro", "data:/data"]
volumes:
  data:
`

// TestMakeSpecimen adds what the programs in bin store to the specimens, as the release that SHOAL_SPECIMEN names.
func TestMakeSpecimen(t *testing.T) {
	release := os.Getenv("SHOAL_SPECIMEN")
	if release == "" {
		t.Skip("set SHOAL_SPECIMEN to the version of a new release")
	}
	need.Programs(t, "git")

	tl := newSpecimenLab(t)
	dir := filepath.Join(tl.Root, specimensDir, release)
	if _, err := os.Stat(dir); err == nil {
		t.Fatalf("%s exists, and the specimen of a release never changes", dir)
	}

	ca := serveSpecimenBlog(tl)
	h := bootSpecimenHost(tl, 1, "")
	if got := tl.CLI(1, "info", "--format", "{{.ServerVersion}}"); got != release {
		t.Fatalf("bin/shoald has the version %s: run make build VERSION=%s", got, release)
	}

	made := t.TempDir()
	h.run(fmt.Sprintf("sh %q %q %s %q", filepath.Join(tl.Root, specimensDir, "make.sh"), made, specimenGitURL, ca))
	tl.Check(os.CopyFS(dir, os.DirFS(made)))
}

// serveSpecimenBlog serves a Git repository at specimenGitURL, and returns the file with its CA.
func serveSpecimenBlog(tl *e2e.TestLab) string {
	server := gitserver.Server{Dir: filepath.Join(tl.Dir(), "git")}
	_, err := server.Commit("blog", "Add the blog", map[string]string{"compose.yaml": specimenBlog})
	tl.Check(err)

	listener := tl.ListenIn(lab.ClientNamespace, specimenGitAddr)
	tl.T.Cleanup(func() { listener.Close() })
	ca, err := gitserver.ServeHTTPS(listener, server.Handler(""))
	tl.Check(err)

	file := filepath.Join(tl.Dir(), "ca.pem")
	tl.Check(os.WriteFile(file, []byte(ca), 0o600))
	return file
}
