package lab_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// deployed is how many services the stack of changesBegun has: more than are created until the leader is dead.
const deployed = 200

// changesBegun begins to deploy a stack through a manager. What it returns is to be called when the leader has been killed:
// it sees that the deploy, and the rotation of a secret that begins without a leader, end whole or say that they did not, and
// that they are whole when they are said again.
func (w *world) changesBegun(at int) (ended func()) {
	w.t.Helper()
	dir := w.t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			w.t.Fatal(err)
		}

		return path
	}

	w.shoal(at, "secret", "create", "pass", file("pass", "one"))
	w.shoal(at, "service", "create", "--quiet", "--detach", "--name", "user", "--replicas", "0", "--secret", "pass", "busybox")
	var stack strings.Builder
	stack.WriteString("services:\n")
	for i := range deployed {
		fmt.Fprintf(&stack, "  s%d: {image: busybox, deploy: {replicas: 0}}\n", i)
	}

	deploy := []string{"stack", "deploy", "--detach", "--resolve-image", "never", "-c", file("many.yaml", stack.String()), "many"}
	rotate := []string{"secret", "rotate", "--quiet", "pass", file("next", "two")}
	type end struct {
		out string
		err error
	}
	first := make(chan end, 1)
	go func() {
		out, err := w.try(at, deploy...)
		first <- end{out, err}
	}()
	services := func() int {
		return len(strings.Fields(w.shoal(at, "service", "ls", "-q", "--filter", "label=com.docker.stack.namespace=many")))
	}
	w.until(20*time.Second, "the deploy has begun", func(context.Context) error {
		if services() == 0 {
			return fmt.Errorf("no service of it")
		}

		return nil
	})

	return func() {
		_, rotated := w.try(at, rotate...)
		e := <-first
		have := services()
		w.t.Logf("the deploy made %d services and ended with %v, the rotation with %v", have, e.err, rotated)
		if e.err == nil && have != deployed {
			w.t.Errorf("the deploy ended silently with %d of %d services: %s", have, deployed, e.out)
		}

		for what, args := range map[string][]string{"deploy": deploy, "rotation": rotate} {
			w.until(60*time.Second, "the "+what+" is whole when it is said again", func(context.Context) error {
				_, err := w.try(at, args...)
				return err
			})
		}

		if n := services(); n != deployed {
			w.t.Errorf("the stack has %d services, want %d", n, deployed)
		}

		if got := w.shoal(at, "secret", "versions", "pass", "--format", "{{.Version}} {{.Services}}"); got != "2 [user]" && got != "2 [user]\n1 []" {
			w.t.Errorf("the versions of the secret: %q", got)
		}

		w.shoal(at, "service", "rm", "user")
		w.shoal(at, "stack", "rm", "many")
	}
}
