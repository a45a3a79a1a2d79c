package cluster_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// stackSize is the number of services that startChanges deploys: enough to still be busy when the leader dies.
const stackSize = 200

// startChanges starts deploying a stack through a manager. Call verify after killing the leader. It checks that the
// deploy either completes or reports an error, and that it and a secret rotation started without a leader complete
// when retried.
func startChanges(tl *e2e.TestLab, via int) (verify func()) {
	tl.T.Helper()
	dir := tl.T.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			tl.T.Fatal(err)
		}

		return path
	}

	tl.CLI(via, "secret", "create", "pass", file("pass", "one"))
	tl.CLI(via, "service", "create", "--quiet", "--detach", "--name", "user",
		"--replicas", "0", "--secret", "pass", "busybox")
	var stack strings.Builder
	stack.WriteString("services:\n")
	for i := range stackSize {
		fmt.Fprintf(&stack, "  s%d: {image: busybox, deploy: {replicas: 0}}\n", i)
	}

	deploy := []string{"stack", "deploy", "--detach", "--resolve-image", "never",
		"-c", file("many.yaml", stack.String()), "many"}
	rotate := []string{"secret", "rotate", "--quiet", "pass", file("next", "two")}
	type result struct {
		out string
		err error
	}
	first := make(chan result, 1)
	go func() {
		out, err := tl.TryCLI(via, deploy...)
		first <- result{out, err}
	}()
	services := func() int {
		return len(strings.Fields(tl.CLI(via, "service", "ls", "-q",
			"--filter", "label=com.docker.stack.namespace=many")))
	}
	tl.WaitFor(20*time.Second, "the deploy has begun", func(context.Context) error {
		if services() == 0 {
			return fmt.Errorf("no service of it")
		}

		return nil
	})

	return func() {
		_, rotateErr := tl.TryCLI(via, rotate...)
		e := <-first
		have := services()
		tl.T.Logf("the deploy made %d services and ended with %v, the rotation with %v", have, e.err, rotateErr)
		if e.err == nil && have != stackSize {
			tl.T.Errorf("the deploy ended silently with %d of %d services: %s", have, stackSize, e.out)
		}

		for what, args := range map[string][]string{"deploy": deploy, "rotation": rotate} {
			tl.WaitFor(60*time.Second, "the "+what+" completes when retried", func(context.Context) error {
				_, err := tl.TryCLI(via, args...)
				return err
			})
		}

		if n := services(); n != stackSize {
			tl.T.Errorf("the stack has %d services, want %d", n, stackSize)
		}

		got := tl.CLI(via, "secret", "versions", "pass", "--format", "{{.Version}} {{.Services}}")
		if got != "2 [user]" && got != "2 [user]\n1 []" {
			tl.T.Errorf("the versions of the secret: %q", got)
		}

		tl.CLI(via, "service", "rm", "user")
		tl.CLI(via, "stack", "rm", "many")
	}
}
