package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// RunScript creates a service whose one task runs a shell script on node2, and then sleeps.
func (tl *TestLab) RunScript(name, script string, options ...string) {
	tl.CLI(1, slices.Concat(
		[]string{"service", "create", "--detach", "--name", name,
			"--constraint", "node.hostname==node2", "--stop-signal", "KILL"},
		options, []string{"busybox:latest", "sh", "-c", script + "; exec sleep 1000"})...)
}

// WaitFound waits until a search finds this many lines.
func (tl *TestLab) WaitFound(count int, terms ...string) {
	tl.T.Helper()
	tl.WaitFor(time.Minute, fmt.Sprint(terms, " is found"), func(context.Context) error {
		out, err := tl.TryCLI(1, append([]string{"logs", "--swarm", "--tail", "all", "--format", "x"}, terms...)...)
		if got := strings.Count(out, "x"); got != count {
			return fmt.Errorf("%d lines, want %d (%v)", got, count, err)
		}

		return nil
	})
}

// RemoveScripts removes services, and waits until node2 has no container left.
func (tl *TestLab) RemoveScripts(names ...string) {
	tl.CLI(1, append([]string{"service", "rm"}, names...)...)
	tl.WaitFor(time.Minute, "the containers are removed", func(context.Context) error {
		if ids := tl.CLI(2, "ps", "-aq"); ids != "" {
			return fmt.Errorf("left: %s", ids)
		}

		return nil
	})
}

// RestartWith restarts the daemon of host n with a further setting in its daemon.json.
func (tl *TestLab) RestartWith(n int, key string, value any) {
	settings := map[string]any{key: value}
	data, err := os.ReadFile(tl.Host(n).Config)
	if err := errors.Join(err, json.Unmarshal(data, &settings)); err != nil {
		tl.T.Fatal(err)
	}

	data, err = json.Marshal(settings)
	ctx := tl.T.Context()
	err = errors.Join(err, os.WriteFile(tl.Host(n).Config, data, 0o644), tl.StopDaemon(ctx, n), tl.Start(ctx, n))
	if err != nil {
		tl.T.Fatal(err)
	}
}
