package deploy_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestSecretVariables gives tasks a secret as a variable, under runc on node1 and under crun on node2.
func TestSecretVariables(t *testing.T) {
	tl := e2e.NewLabWith(t, lab.Options{Nodes: 2, Runtimes: map[int]string{1: "runc", 2: "crun"}})
	tl.CreateSwarm(2, 1)

	value := "two words\n" + rand.Text()
	file := filepath.Join(t.TempDir(), "value")
	tl.Check(os.WriteFile(file, []byte(value+"\n"), 0o600))
	tl.CLI(1, "secret", "create", "key", file)

	create := func(name string, args ...string) {
		tl.CLI(1, append([]string{"service", "create", "--quiet", "--detach", "--name", name, "--mode", "global",
			"--restart-condition", "none", "--stop-grace-period", "0s"}, args...)...)
	}
	const secret = "--secret=source=key,target=env:KEY"
	create("strict", secret, "--init", "--user", "7", "--read-only", "--cap-drop", "ALL",
		"--health-cmd", `test -n "$KEY"`, "--health-interval", "500ms", "busybox", "sleep", "1000")
	create("plain", secret, "busybox", "sleep", "1000")
	create("bare", secret, "hello:1")
	create("missing", secret, "busybox", "nothing")
	create("control", "busybox", "nothing")
	for _, service := range []string{"strict", "plain", "bare"} {
		tl.WaitRunning(1, service, 2, time.Minute)
	}

	tl.WaitFor(time.Minute, "a missing command fails as it does without the variable", func(context.Context) error {
		errorsOf := func(service string) string {
			return tl.CLI(1, "service", "ps", "--no-trunc", "--format", "{{.Error}}", service)
		}
		if got, want := errorsOf("missing"), errorsOf("control"); got != want || strings.Count(want, "$PATH") != 2 {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})

	tl.Check(errors.Join(tl.StopDaemon(t.Context(), 2), tl.Start(t.Context(), 2)))
	for n := 1; n <= 2; n++ {
		checkVariableInExecs(tl, n, value)

		secretPart := value[len("two words\n"):]
		inspected := tl.CLI(n, append([]string{"inspect"}, strings.Fields(tl.CLI(n, "ps", "-aq"))...)...)
		if strings.Contains(inspected+tl.CLI(1, "service", "inspect", "plain"), secretPart) {
			t.Errorf("on node%d, inspect shows the value", n)
		}
		for _, file := range findOutsideOfSecrets(tl, tl.Host(n), secretPart) {
			t.Errorf("%s has the value", file)
		}
	}
}

func checkVariableInExecs(tl *e2e.TestLab, n int, value string) {
	strict, plain := tl.CLI(n, "ps", "-qf", "name=strict"), tl.CLI(n, "ps", "-qf", "name=plain")
	for _, tc := range []struct {
		args []string
		want string
	}{
		{[]string{strict, "sh", "-c", `echo "<$KEY>"`}, "<" + value + ">"},
		{[]string{"--user", "8", plain, "sh", "-c", `echo "<$KEY>"`}, "<" + value + ">"},
		{[]string{"--env", "KEY=mine", plain, "sh", "-c", `echo "<$KEY>"`}, "<mine>"},
		{[]string{plain, "cat", "/proc/1/environ"}, "KEY=" + value + "\x00"},
		{[]string{plain, "cat", "/proc/1/cmdline"}, "sleep\x001000\x00"},
		{[]string{strict, "cat", "/proc/1/environ"}, "KEY=" + value + "\x00"},
	} {
		if got := tl.CLI(n, append([]string{"exec"}, tc.args...)...); !strings.Contains(got, tc.want) {
			tl.T.Errorf("on node%d, exec %q: got %q, want %q", n, tc.args, got, tc.want)
		}
	}

	// An exec that sets the variable itself starts without shoal-init.
	for _, command := range []string{"nothing", "/bin/nothing", "/etc/passwd", "/etc"} {
		_, got := tl.TryCLI(n, "exec", plain, command)
		_, want := tl.TryCLI(n, "exec", "--env", "KEY=", plain, command)
		if got == nil || got.Error() != strings.Replace(fmt.Sprint(want), "--env KEY= ", "", 1) {
			tl.T.Errorf("on node%d, exec %s: got %v, want %v", n, command, got, want)
		}
	}
}

// findOutsideOfSecrets returns the host's files that contain text, apart from those in the tmpfs of a container's
// secrets, where it must be.
func findOutsideOfSecrets(tl *e2e.TestLab, h lab.Host, text string) (files []string) {
	inSecrets := 0
	search := func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil // health checks make files come and go
		}

		data, _ := os.ReadFile(path)
		switch {
		case !bytes.Contains(data, []byte(text)):
		case strings.HasPrefix(path, h.Run) && filepath.Base(filepath.Dir(filepath.Dir(path))) == "f":
			inSecrets++
		default:
			files = append(files, path)
		}
		return nil
	}
	tl.Check(filepath.WalkDir(h.Dir, search))
	tl.Check(filepath.WalkDir(h.Run, search))

	if inSecrets != 3 {
		tl.T.Errorf("%s has the value in the secrets of %d containers, want 3", h.Name, inSecrets)
	}
	return files
}
