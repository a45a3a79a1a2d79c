package compat

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/testscript"

	"shoal.dev/shoal/compat/transcript"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"client": transcript.Record})
}

// openLab returns the clone's lab, for creating standalone hosts. It skips the test if prerequisites are missing.
func openLab(t *testing.T) *lab.Lab {
	t.Helper()
	need.Root(t)

	root, err := lab.FindRoot()
	if err != nil {
		t.Fatal(err)
	}

	l, err := lab.Open(root)
	if err != nil {
		t.Fatal(err)
	}

	if err := l.CheckBuilt(); err != nil {
		need.Missing(t, "%v", err)
	}

	return l
}

// startSolo starts a standalone host whose registry has hello:1, hello:2 and busybox.
func startSolo(t *testing.T, l *lab.Lab, settings map[string]any) *lab.Solo {
	t.Helper()
	name := fmt.Sprintf("%x", time.Now().UnixNano()&0xffffffffff)
	s, err := l.NewSolo(t.Context(), name, settings)
	t.Cleanup(func() {
		if t.Failed() {
			if log, err := os.ReadFile(s.Log); err == nil {
				t.Logf("shoald printed:\n%s", log)
			}
		}

		if err := s.Close(context.WithoutCancel(t.Context())); err != nil {
			t.Errorf("removing the host: %v", err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}

	return s
}

// requireClient returns the path of a client built by `make clients`, or skips the test.
func requireClient(t *testing.T, l *lab.Lab, name string) string {
	t.Helper()
	path := filepath.Join(l.Root, "bin", "clients", name)
	if _, err := os.Stat(path); err != nil {
		need.Missing(t, "%v (make clients builds it)", err)
	}
	return path
}

// TestDocker runs the scripts in testdata/docker with three clients, each against its own daemon. Our client's output
// and exit codes must match those of the stock client of the same version.
func TestDocker(t *testing.T) {
	l := openLab(t)
	scripts, err := filepath.Glob("testdata/docker/*.txt")
	if err != nil || len(scripts) == 0 {
		t.Fatalf("no scripts: %v", err)
	}

	for _, script := range scripts {
		t.Run(strings.TrimSuffix(filepath.Base(script), ".txt"), func(t *testing.T) {
			ours, stock := filepath.Join(t.TempDir(), "ours"), filepath.Join(t.TempDir(), "stock")
			t.Run("shoal", func(t *testing.T) { runScript(t, l, script, filepath.Join(l.Root, "bin", "shoal"), ours) })
			t.Run("docker", func(t *testing.T) {
				runScript(t, l, script, requireClient(t, l, "docker"), stock)
			})
			t.Run("same", func(t *testing.T) { compareTranscripts(t, ours, stock) })
			t.Run("older docker", func(t *testing.T) {
				client, err := exec.LookPath("docker")
				if err != nil {
					t.Skip("there is no docker client on this machine")
				}

				runScript(t, l, script, client, "")
			})
		})
	}
}

// runScript runs one script with one client. It appends the transcript to file, unless that is "".
func runScript(t *testing.T, l *lab.Lab, script, client, file string) {
	s := startSolo(t, l, nil)
	commands := transcript.Commands()
	// The script command "inside" runs a program in the host's network namespace.
	commands["inside"] = func(ts *testscript.TestScript, neg bool, args []string) {
		args = s.Command(args...)
		if err := ts.Exec(args[0], args[1:]...); (err == nil) == neg {
			ts.Fatalf("%v: %v", args, err)
		}
	}
	testscript.Run(t, testscript.Params{
		Files: []string{script},
		Cmds:  commands,
		// Report every failure, not just the first.
		ContinueOnError: true,
		Setup: func(e *testscript.Env) error {
			home := filepath.Join(e.WorkDir, "home")
			e.Vars = append(e.Vars, "GORACE=atexit_sleep_ms=0", "CLI=client", "PLAIN="+client, "HOME="+home,
				"DOCKER_HOST=unix://"+s.Socket, "SOCKET="+s.Socket, "REGISTRY="+s.Registry,
				"HOSTNAME="+s.Name, "IMAGES="+filepath.Join(l.Root, l.Images))
			e.Vars = append(e.Vars, transcript.Env(client, file)...)
			return os.Mkdir(home, 0o700)
		},
	})
}

func compareTranscripts(t *testing.T, ours, stock string) {
	read := func(file string) string {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatalf("the script did not get far: %v", err)
		}

		return transcript.Normalize(strings.ReplaceAll(string(data), filepath.Dir(file), ""))
	}
	if d := cmp.Diff(strings.Split(read(stock), "\n"), strings.Split(read(ours), "\n")); d != "" {
		t.Errorf("transcripts differ (-docker +shoal):\n%s", d)
	}
}
