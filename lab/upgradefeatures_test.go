package lab_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"
)

// The steps of TestUpgradeKeepsStacks that ask for what 0.2.0 lacks.

const (
	addStep     = `shoal.pre-start=[{"command":["true"]}]`
	addTagCheck = "shoal.image.check=24h"
)

func deployNew(profile string) []string {
	return []string{"deploy", "-f", "lab/testdata/upgrade/new.yaml", "-p", "new", "--profile", profile}
}

// runLocalTag starts the service "local" from a tag that every node has, and no registry.
func (m mixedSwarm) runLocalTag() {
	m.t.Helper()
	for n := 1; n <= 3; n++ {
		m.shoal(n, "pull", "--quiet", "hello:1")
		m.shoal(n, "tag", "hello:1", "local:1")
	}

	m.shoal(1, "service", "create", "--detach", "--name", "local", "--replicas", "3", "local:1")
	m.waitRunning(1, "local", 3, time.Minute)
}

// checkNewFeaturesRefused asks host n for new features while a manager is old. Nothing may be built or changed.
func (m mixedSwarm) checkNewFeaturesRefused(n int) {
	m.t.Helper()
	describe := func() string {
		all := m.shoal(1, "network", "ls", "--filter", "name=new_") + m.shoal(1, "secret", "ls", "--quiet")
		for n := 1; n <= 3; n++ {
			all += m.shoal(n, "image", "ls", "--all", "--quiet", "--filter", "label=built")
		}
		return all
	}

	before := describe()
	refusal := []string{"needs a newer version of Shoal", "upgrade"}
	for _, profile := range []string{"build", "copy", "step", "variable", "tag"} {
		m.wantRefusal(n, refusal, deployNew(profile)...)
	}
	m.wantRefusal(n, refusal, "service", "update", "--detach", "--container-label-add", addStep, "shop_web")
	m.wantRefusal(n, refusal, "service", "update", "--detach", "--label-add", addTagCheck, "shop_web")
	m.checkAccessRefused(n)
	m.checkRequestsRefused(n)
	m.wantRefusal(n, refusal[:1], "service", "run", "shop_web", "true")

	if after := describe(); after != before {
		m.t.Errorf("after refusals by node%d, the swarm has\n%s\nand it had\n%s", n, after, before)
	}
	m.checkUnchanged(fmt.Sprintf("refusals by node%d", n))
}

// checkAccessRefused asks host n for each way to deploy without being root, while a manager is old.
func (m mixedSwarm) checkAccessRefused(n int) {
	m.t.Helper()
	for _, command := range []string{
		"token create --role viewer ci",
		"console serve --self-signed",
		"console grant ci:shop viewer --issuer https://gitlab.example.test --claim project_id=42",
		"stack follow --git https://git.example.test/shop shop",
	} {
		m.wantRefusal(n, []string{"version of Shoal", "upgrade"}, strings.Fields(command)...)
	}
}

// checkRequestsRefused asks host n for the access log and a rule on requests, while a manager is old.
func (m mixedSwarm) checkRequestsRefused(n int) {
	m.t.Helper()
	const enable = "edge enable --email ops@example.test --ca https://198.18.0.251:14000/dir "
	for _, command := range []string{
		enable + "--access-log errors",
		enable + "--log-addresses",
		"alert rule create slow --service shop_web --above p95=1s",
	} {
		m.wantRefusal(n, []string{"version of Shoal", "upgrade"}, strings.Fields(command)...)
	}
}

// checkOldClientRefused sends a step and a tag's check through host n, with a client that does not look at the
// managers' versions.
func (m mixedSwarm) checkOldClientRefused(n int) {
	m.t.Helper()
	for _, option := range []string{"--container-label-add=" + addStep, "--label-add=" + addTagCheck} {
		out, err := m.tryClient(m.old, n, "service", "update", "--detach", option, "shop_web")
		if err == nil || !strings.Contains(out, "upgrade or demote") {
			m.t.Errorf("through node%d, the old client got %v, want a refusal:\n%s", n, err, out)
		}
	}
}

// checkOldWorker makes node3 a worker of the old version, and then deploys what raises the level.
func (m mixedSwarm) checkOldWorker() {
	m.t.Helper()
	m.shoal(1, "node", "demote", "node3")
	m.waitFor(time.Minute, "node3 is a worker", func(ctx context.Context) error {
		got, err := m.Shoal(ctx, 3, "info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}")
		return checkText(got, "active false", err)
	})

	m.check(m.replaceDaemon(3, filepath.Join(m.old, "shoald")))
	want := m.shoal(3, "info", "--format", "{{.ServerVersion}}")
	m.waitFor(time.Minute, "node3 has reported its version", func(ctx context.Context) error {
		got, err := m.Shoal(ctx, 1, "node", "inspect", "--format", "{{.Description.Engine.EngineVersion}}", "node3")
		return checkText(got, want, err)
	})

	m.shoal(1, "service", "create", "--detach", "--name", "tied", "--constraint", "node.hostname==node3", "hello:1")
	m.waitRunning(1, "tied", 1, time.Minute)
	m.wantRefusal(1, []string{"node3", "would stop"}, "service", "update", "--container-label-add", addStep, "tied")

	out := strings.Join(strings.Fields(m.runClient(m.current, 1, deployNew("build")...)), " ")
	for _, warning := range []string{"feature level from 3 to 4", "gets no task on node3"} {
		if !strings.Contains(out, warning) {
			m.t.Errorf("the deploy does not say %q:\n%s", warning, out)
		}
	}

	m.waitRunning(1, "new_built", 3, time.Minute, 3)
	if got := m.shoal(1, "image", "ls", "--swarm", "--format", "{{len .Keepers}}"); got != "2" {
		m.t.Errorf("the image has %s keepers, want the 2 new nodes", got)
	}
}

// checkText returns err, or else an error unless got is want.
func checkText(got, want string, err error) error {
	if err == nil && got != want {
		return fmt.Errorf("got %q, want %q", got, want)
	}
	return err
}
