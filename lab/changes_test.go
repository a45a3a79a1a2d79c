package lab_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// stackSize is the number of services that startChanges deploys: enough to still be busy when the leader dies.
const stackSize = 200

// startChanges starts deploying a stack through a manager. Call verify after killing the leader. It checks that the
// deploy either completes or reports an error, and that it and a secret rotation started without a leader complete
// when retried.
func (w *testLab) startChanges(via int) (verify func()) {
	w.t.Helper()
	dir := w.t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			w.t.Fatal(err)
		}

		return path
	}

	w.shoal(via, "secret", "create", "pass", file("pass", "one"))
	w.shoal(via, "service", "create", "--quiet", "--detach", "--name", "user", "--replicas", "0", "--secret", "pass", "busybox")
	var stack strings.Builder
	stack.WriteString("services:\n")
	for i := range stackSize {
		fmt.Fprintf(&stack, "  s%d: {image: busybox, deploy: {replicas: 0}}\n", i)
	}

	deploy := []string{"stack", "deploy", "--detach", "--resolve-image", "never", "-c", file("many.yaml", stack.String()), "many"}
	rotate := []string{"secret", "rotate", "--quiet", "pass", file("next", "two")}
	type result struct {
		out string
		err error
	}
	first := make(chan result, 1)
	go func() {
		out, err := w.tryShoal(via, deploy...)
		first <- result{out, err}
	}()
	services := func() int {
		return len(strings.Fields(w.shoal(via, "service", "ls", "-q", "--filter", "label=com.docker.stack.namespace=many")))
	}
	w.waitFor(20*time.Second, "the deploy has begun", func(context.Context) error {
		if services() == 0 {
			return fmt.Errorf("no service of it")
		}

		return nil
	})

	return func() {
		_, rotateErr := w.tryShoal(via, rotate...)
		e := <-first
		have := services()
		w.t.Logf("the deploy made %d services and ended with %v, the rotation with %v", have, e.err, rotateErr)
		if e.err == nil && have != stackSize {
			w.t.Errorf("the deploy ended silently with %d of %d services: %s", have, stackSize, e.out)
		}

		for what, args := range map[string][]string{"deploy": deploy, "rotation": rotate} {
			w.waitFor(60*time.Second, "the "+what+" is whole when it is said again", func(context.Context) error {
				_, err := w.tryShoal(via, args...)
				return err
			})
		}

		if n := services(); n != stackSize {
			w.t.Errorf("the stack has %d services, want %d", n, stackSize)
		}

		if got := w.shoal(via, "secret", "versions", "pass", "--format", "{{.Version}} {{.Services}}"); got != "2 [user]" && got != "2 [user]\n1 []" {
			w.t.Errorf("the versions of the secret: %q", got)
		}

		w.shoal(via, "service", "rm", "user")
		w.shoal(via, "stack", "rm", "many")
	}
}
