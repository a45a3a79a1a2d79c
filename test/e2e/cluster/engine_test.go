package cluster_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab/images"
	"shoal.dev/shoal/test/e2e"
)

// TestEngine tests one host without a swarm: images, containers, logs and exit codes, also across a daemon crash.
func TestEngine(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	steps := []struct {
		name string
		do   func(*e2e.TestLab)
	}{
		{"about itself", engineInfo},
		{"images", engineImages},
		{"load", engineLoad},
		{"containers", engineContainers},
		{"logs", engineLogs},
		{"death of the daemon", engineDaemonDeath},
	}
	for _, s := range steps {
		t.Run(s.name, func(t *testing.T) { s.do(tl.ForSubtest(t)) })
	}
}

func engineInfo(tl *e2e.TestLab) {
	status, body := tl.CallAPI(1, http.MethodGet, "/_ping", "")
	if status != http.StatusOK || body != "OK" {
		tl.T.Errorf("_ping: %d %q", status, body)
	}

	got := tl.CLI(1, "version", "--format", "{{.Server.APIVersion}} {{.Server.Os}}")
	if !strings.HasSuffix(got, " linux") {
		tl.T.Errorf("version: %q", got)
	}

	if got := tl.CLI(1, "info", "--format", "{{.Name}} {{.ContainersRunning}} {{.DockerRootDir}}"); got != "node1 0 "+tl.Host(1).Data {
		tl.T.Errorf("info: %q", got)
	}

	fi, err := os.Stat(tl.Host(1).Socket)
	if err != nil {
		tl.T.Fatal(err)
	}

	if p := fi.Mode().Perm(); p != 0o660 {
		tl.T.Errorf("the socket has mode %o", p)
	}
}

func engineImages(tl *e2e.TestLab) {
	status, body := tl.CallAPI(1, http.MethodPost, "/v1.51/images/create?fromImage=hello&tag=1", "")
	if status != http.StatusOK {
		tl.T.Fatalf("%d %s", status, body)
	}

	var statuses []string
	for d := json.NewDecoder(strings.NewReader(body)); d.More(); {
		var m struct{ Status, ID string }
		if err := d.Decode(&m); err != nil {
			tl.T.Fatalf("%v in the progress:\n%s", err, body)
		}

		statuses = append(statuses, m.Status)
	}

	if len(statuses) == 0 || statuses[0] != "Pulling from library/hello" ||
		!slices.Contains(statuses, "Pull complete") ||
		statuses[len(statuses)-1] != "Status: Downloaded newer image for hello:1" {
		tl.T.Errorf("the progress is not Docker's: %q", statuses)
	}

	if out := tl.CLI(1, "pull", "hello:1"); !strings.Contains(out, "Status: Image is up to date for hello:1") {
		tl.T.Errorf("a second pull says\n%s", out)
	}

	if out := tl.CLI(1, "pull", "-q", "198.18.0.251:5000/hello:2"); out != "198.18.0.251:5000/hello:2" {
		tl.T.Errorf("pull -q printed %q", out)
	}

	digests := map[string]string{}
	all, err := images.Read(filepath.Join(tl.Root, tl.Images))
	if err != nil {
		tl.T.Fatal(err)
	}

	for _, i := range all {
		d, err := i.Image.Digest()
		if err != nil {
			tl.T.Fatal(err)
		}

		digests[i.Name] = d.String()
	}

	got, want := tl.CLI(1, "image", "inspect", "hello:1",
		"--format", "{{index .RepoDigests 0}}"), "hello@"+digests["hello:1"]
	if got != want {
		tl.T.Errorf("the digest is %q, want %q", got, want)
	}

	tl.WantRefusal(1, []string{"Error response from daemon:", "nosuch"}, "pull", "nosuch:1")
	tl.WantRefusal(1, []string{"Error response from daemon:", "No such image: nosuch:1"},
		"image", "inspect", "nosuch:1")
	out := tl.CLI(1, "rmi", "198.18.0.251:5000/hello:2")
	if !strings.Contains(out, "Untagged: 198.18.0.251:5000/hello:2") ||
		!strings.Contains(out, "Deleted: sha256:") {
		tl.T.Errorf("rmi printed\n%s", out)
	}

	if out := tl.CLI(1, "image", "ls", "--format", "{{.Repository}}:{{.Tag}}"); out != "hello:1" {
		tl.T.Errorf("images %q", out)
	}
}

func engineLoad(tl *e2e.TestLab) {
	var tar bytes.Buffer
	if err := images.Tar(&tar, filepath.Join(tl.Root, tl.Images, "busybox-latest")); err != nil {
		tl.T.Fatal(err)
	}

	file := filepath.Join(tl.T.TempDir(), "busybox.tar")
	if err := os.WriteFile(file, tar.Bytes(), 0o644); err != nil {
		tl.T.Fatal(err)
	}

	if out := tl.CLI(1, "load", "-i", file); !strings.Contains(out, "Loaded image: busybox:latest") {
		tl.T.Errorf("load printed %q", out)
	}

	tl.CLI(1, "run", "-d", "--name", "loaded", "busybox", "echo", "it runs")
	tl.CLI(1, "wait", "loaded")
	if out := tl.CLI(1, "logs", "loaded"); out != "it runs" {
		tl.T.Errorf("the container said %q", out)
	}

	tl.CLI(1, "rm", "loaded")
}

func engineContainers(tl *e2e.TestLab) {
	tl.WantRefusal(1, []string{"No such container: nothing"}, "inspect", "--type", "container", "nothing")
	id := tl.CLI(1, "create", "--name", "one", "--label", "a=b", "busybox", "sh",
		"-c", "trap 'exit 3' TERM; while :; do sleep 0.1; done")
	if len(id) != 64 {
		tl.T.Fatalf("create printed %q", id)
	}

	tl.WantRefusal(1, []string{"Error response from daemon: Conflict.", `The container name "/one" is already in use`},
		"create", "--name", "one", "busybox")
	tl.WantRefusal(1, []string{"is not running"}, "kill", "one")
	tl.CLI(1, "start", "one")
	for filter, want := range map[string]string{"status=running": "one", "label=a=b": "one", "name=on": "one",
		"status=exited": "", "label=a=c": ""} {
		if got := tl.CLI(1, "ps", "-a", "--filter", filter, "--format", "{{.Names}}"); got != want {
			tl.T.Errorf("ps --filter %s: %q, want %q", filter, got, want)
		}
	}

	tl.WantRefusal(1, []string{"Error response from daemon:", "is running"}, "rm", "one")
	tl.CLI(1, "stop", "one")
	if got := tl.CLI(1, "wait", id[:12]); got != "3" {
		tl.T.Errorf("it ended with %q", got)
	}

	if got := tl.CLI(1, "inspect", "one", "--format", "{{.State.Status}} {{.State.ExitCode}}"); got != "exited 3" {
		tl.T.Errorf("its state is %q", got)
	}

	tl.CLI(1, "start", "one")
	tl.CLI(1, "kill", "-s", "KILL", "one")
	if got := tl.CLI(1, "wait", "one"); got != "137" {
		tl.T.Errorf("killed, it ended with %q", got)
	}

	tl.CLI(1, "rm", "one")
	tl.CLI(1, "run", "-d", "--name", "two", "busybox", "sleep", "1000")
	tl.CLI(1, "rm", "-f", "two")
	if got := tl.CLI(1, "ps", "-aq"); got != "" {
		tl.T.Errorf("containers are left: %q", got)
	}
}

func engineLogs(tl *e2e.TestLab) {
	tl.CLI(1, "run", "-d", "--name", "talk", "busybox", "sh", "-c",
		"for i in 1 2 3; do echo line $i; done; echo problem >&2; "+
			"until [ -e /tmp/go ]; do sleep 0.05; done; echo line 4; sleep 1000")
	tl.WaitFor(20*time.Second, "its first lines are logged", func(context.Context) error {
		if out, err := tl.TryCLI(1, "logs", "talk"); !strings.Contains(out, "line 3") {
			return fmt.Errorf("it said %q, %v", out, err)
		}
		return nil
	})

	tl.CLI(1, "exec", "talk", "touch", "/tmp/go")
	tl.WaitFor(20*time.Second, "it has said everything", func(context.Context) error {
		out, err := tl.TryCLI(1, "logs", "talk")
		if err != nil {
			return err
		}
		if out != "line 1\nline 2\nline 3\nline 4" {
			return fmt.Errorf("it said %q", out)
		}

		return nil
	})
	got := tl.CLI(1, "logs", "--tail", "2", "talk")
	if got != "line 4" && got != "line 3\nline 4" { // one of the two may be the stderr line
		tl.T.Errorf("the last two lines are %q", got)
	}

	var late string
	for line := range strings.Lines(tl.CLI(1, "logs", "-t", "talk")) {
		at, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		if _, err := time.Parse(time.RFC3339Nano, at); err != nil {
			tl.T.Errorf("time stamp: %v", err)
		}

		if text == "line 4" {
			late = at
		}
	}

	if got := tl.CLI(1, "logs", "--since", late, "talk"); got != "line 4" {
		tl.T.Errorf("since %s it said %q", late, got)
	}

	if got := tl.CLI(1, "logs", "--until", late, "--tail", "1", "talk"); strings.Contains(got, "line 4") &&
		strings.Contains(got, "line 1") {
		tl.T.Errorf("the last line until %s is %q", late, got)
	}

	// logs -f returns when the container exits.
	followed := make(chan string, 1)
	go func() {
		out, err := tl.Shoal(tl.T.Context(), 1, "logs", "-f", "--tail", "1", "talk")
		followed <- fmt.Sprint(out, err)
	}()
	tl.CLI(1, "kill", "talk")
	if got := <-followed; !strings.HasSuffix(got, "<nil>") {
		tl.T.Errorf("following said %q", got)
	}

	tl.CLI(1, "rm", "talk")
}

// engineDaemonDeath kills the daemon. One container exits while it is down and another keeps running.
func engineDaemonDeath(tl *e2e.TestLab) {
	tl.CLI(1, "run", "-d", "--name", "ends", "busybox", "sh",
		"-c", "echo before; while [ ! -e /tmp/end ]; do sleep 0.05; done; echo after; exit 7")
	tl.CLI(1, "run", "-d", "--name", "goes-on", "busybox", "sh", "-c", "while :; do echo tick; sleep 0.1; done")
	pid := tl.CLI(1, "inspect", "ends", "--format", "{{.State.Pid}}")
	if err := syscall.Kill(e2e.DaemonPID(tl.T, tl.Lab, 1), syscall.SIGKILL); err != nil {
		tl.T.Fatal(err)
	}

	tl.WaitFor(10*time.Second, "the daemon is gone", func(context.Context) error {
		if _, err := tl.DaemonPID(1); err == nil {
			return errors.New("it is there")
		}

		return nil
	})
	if err := os.WriteFile(filepath.Join("/proc", pid, "root", "tmp", "end"), nil, 0o644); err != nil {
		tl.T.Fatal(err)
	}

	tl.WaitFor(10*time.Second, "the container has ended", func(context.Context) error {
		if _, err := os.Stat(filepath.Join("/proc", pid, "exe")); err == nil {
			return errors.New("it runs")
		}

		return nil
	})
	if err := tl.Start(tl.T.Context(), 1); err != nil {
		tl.T.Fatal(err)
	}

	tl.WaitFor(10*time.Second, "the exit code is known", func(context.Context) error {
		got, err := tl.TryCLI(1, "inspect", "ends", "--format", "{{.State.Status}} {{.State.ExitCode}}")
		if err == nil && got != "exited 7" {
			err = fmt.Errorf("it is %q", got)
		}

		return err
	})
	if got := tl.CLI(1, "logs", "ends"); got != "before\nafter" {
		tl.T.Errorf("its log is %q", got)
	}

	if got := tl.CLI(1, "inspect", "goes-on", "--format", "{{.State.Status}}"); got != "running" {
		tl.T.Errorf("the other one is %s", got)
	}

	lines := strings.Count(tl.CLI(1, "logs", "goes-on"), "tick")
	tl.WaitFor(10*time.Second, "the other one is still heard", func(context.Context) error {
		out, err := tl.TryCLI(1, "logs", "goes-on")
		if err == nil && strings.Count(out, "tick") <= lines {
			err = errors.New("nothing new")
		}

		return err
	})
	tl.CLI(1, "rm", "-f", "ends", "goes-on")
}
