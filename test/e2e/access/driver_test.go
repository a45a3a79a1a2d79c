package access_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// startSecretDriver serves a Docker secret provider plugin in Docker's plugin directory, which all lab hosts share.
// It gives each task its own value, or the error stored in fails.
func startSecretDriver(t *testing.T, name string) (fails *atomic.Pointer[string]) {
	t.Helper()
	fails = &atomic.Pointer[string]{}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /Plugin.Activate", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, `{"Implements": ["secretprovider"]}`)
	})
	mux.HandleFunc("POST /SecretProvider.GetSecret", func(w http.ResponseWriter, r *http.Request) {
		var req struct{ SecretName, TaskName string }
		var answer struct {
			Value      []byte
			Err        string
			DoNotReuse bool
		}
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			answer.Err = err.Error()
		} else if text := fails.Load(); text != nil {
			answer.Err = *text
		} else {
			answer.Value = []byte(req.SecretName + " of " + req.TaskName[:strings.LastIndex(req.TaskName, ".")])
			answer.DoNotReuse = true
		}

		if err := json.NewEncoder(w).Encode(answer); err != nil {
			t.Error(err)
		}
	})
	const dir = "/run/docker/plugins"
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(dir, name+".sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}

	srv := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := srv.Serve(l); err != http.ErrServerClosed {
			t.Error(err)
		}
	}()
	t.Cleanup(func() {
		if err := srv.Close(); err != nil {
			t.Error(err)
		}

		<-done
	})
	return fails
}

// TestSecretsOfADriver runs tasks on two nodes with a secret from a driver that is first missing, then failing.
func TestSecretsOfADriver(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	os.Remove("/run/docker/plugins/shoal-lab-vault.sock") // a killed run leaves it behind

	tl.CreateSwarm(2, 1)
	tl.CLI(1, "secret", "create", "--driver", "shoal-lab-vault", "pass")
	if got := tl.CLI(1, "secret", "ls", "--format", "{{.Name}} {{.Driver}}"); got != "pass shoal-lab-vault" {
		t.Errorf("secret ls: %q", got)
	}

	tl.CLI(1, "service", "create", "--quiet", "--detach", "--name", "web",
		"--replicas", "2", "--replicas-max-per-node", "1",
		"--restart-delay", "1s", "--secret", "pass",
		"busybox:latest", "sh", "-c", "cat /run/secrets/pass; echo; exec sleep 1000")
	waitForTaskError := func(text string) {
		t.Helper()
		tl.WaitFor(time.Minute, "a task says "+text, func(context.Context) error {
			out := tl.CLI(1, "service", "ps", "--no-trunc", "--format", "{{.CurrentState}}: {{.Error}}", "web")
			if !strings.Contains(out, "Rejected") || !strings.Contains(out, text) {
				return fmt.Errorf("service ps: %s", out)
			}

			return nil
		})
	}

	waitForTaskError(`secret pass: manager node1: plugin "shoal-lab-vault" not found: there is no /run/docker/plugins/shoal-lab-vault.sock`)
	fails := startSecretDriver(t, "shoal-lab-vault")
	sealed := "the vault is sealed"
	fails.Store(&sealed)
	waitForTaskError("secret pass: manager node1: plugin shoal-lab-vault: the vault is sealed")
	fails.Store(nil)
	tl.WaitFor(time.Minute, "both tasks have their values", func(context.Context) error {
		out := tl.CLI(1, "service", "logs", "--raw", "web")
		if !strings.Contains(out, "pass of web.1") || !strings.Contains(out, "pass of web.2") {
			return fmt.Errorf("they say %q", out)
		}

		return nil
	})
}
