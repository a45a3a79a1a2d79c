package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

// CodeBlock matches a fenced block of a page, and captures its text.
var CodeBlock = regexp.MustCompile("(?s)```[a-z]+[^\n]*\n(.*?)```")

// ReadBlocks returns the code blocks of the section of a page that has a heading of the second level.
func ReadBlocks(t *testing.T, page, heading string) (blocks []string) {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}

	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, match := range CodeBlock.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}

	if len(blocks) == 0 {
		t.Fatalf("%s has no section %q with a code block", page, heading)
	}

	return blocks
}

// DockerServer is a machine without Shoal that has the newest Docker, buildx and Compose 5. It is a Docker swarm.
type DockerServer struct {
	Laptop
	// Project is the folder in which scripts run.
	Project string
	// Entries counts what has been written into the guestbook.
	Entries int
}

// NewDockerServer returns a server with Docker and Compose, and a laptop that reaches it.
func NewDockerServer(t *testing.T) *DockerServer {
	t.Setenv(lab.DockerEnv, lab.DockerTesting)
	tl := NewLabWith(t, lab.Options{Nodes: 1, Off: true})
	tl.NeedSoftware()
	compose := NeedCondaProgram(tl, "compose5", "docker-compose")

	s := &DockerServer{Laptop: tl.BootWithoutIPv6(1, 1)}
	t.Cleanup(s.explainFailure)
	s.OnMachine(1, fmt.Sprintf(`ln -sf %q /usr/local/bin/docker
		mkdir -p /usr/local/lib/docker/cli-plugins
		ln -sf %q %q/../libexec/docker/cli-plugins/docker-buildx /usr/local/lib/docker/cli-plugins
		docker info | grep 'Version\|driver-type'`, s.DockerProgram(), compose, filepath.Dir(s.DockerProgram())),
		"io.containerd.snapshotter")
	s.OpenExample("guestbook")
	return s
}

func (s *DockerServer) explainFailure() {
	if s.T.Failed() {
		const script = `for client in docker1 shoal; do $client ps -a; for id in $($client ps -aq); do
			timeout 5 $client logs --tail 8 $id; done; done`
		out, _ := s.ShellCommand(context.Background(), script).CombinedOutput()
		s.T.Logf("%s", out)
	}
}

// NeedCondaProgram returns the path of a program that `make bin/TARGET` installs.
func NeedCondaProgram(tl *TestLab, target, name string) string {
	path := filepath.Join(tl.Root, "bin", target, "bin", name)
	if _, err := os.Stat(path); err != nil {
		need.Missing(tl.T, "make bin/%s installs %s: %v", target, name, err)
	}

	return path
}

// OpenExample makes a new copy of an example the project's folder.
func (s *DockerServer) OpenExample(name string) {
	s.Project = filepath.Join(s.T.TempDir(), name)
	s.Check(os.CopyFS(s.Project, os.DirFS(filepath.Join("../../..", "examples", name))))
}

// PrepareScript saves a script, and returns the arguments with which ssh runs it in the project's folder. The machine
// shares /root with the real one, so the script gets another home.
func (s *DockerServer) PrepareScript(script string) string {
	s.T.Logf("on the server:\n%s", script)
	s.WriteFile("script", fmt.Appendf(nil, "export HOME=%q\ncd %q\n%s", filepath.Dir(s.Project), s.Project, script))
	return fmt.Sprintf("root@%s sh -e %q", s.Host(1).Addr, filepath.Join(LaptopDir(s.Lab), "script"))
}

// InProject runs a script on the server, in the project's folder. It must succeed.
func (s *DockerServer) InProject(script string, words ...string) string {
	s.T.Helper()
	return s.Run("ssh "+s.PrepareScript(script), words...)
}
