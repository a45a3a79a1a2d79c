package access_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

func mustRunWithToken(tl *e2e.TestLab, token string, args ...string) string {
	tl.T.Helper()
	out, err := tl.RunWithToken(token, args...)
	if err != nil {
		tl.T.Fatalf("%v: %v\n%s", args, err, out)
	}
	return out
}

// TestOperatorLeavesNothingForAnAdmin has what the simulation of the same rule lacks: the files of real containers, and
// the output of a real build and a real hook.
func TestOperatorLeavesNothingForAnAdmin(t *testing.T) {
	const password = "confidential-value"
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	tl.CLI(1, "swarm", "update", "--allow-privileged")
	operator, viewer := tl.CreateToken(1, "ci", "operator:shop"), tl.CreateToken(1, "screen", "viewer:shop")

	project, hostFolder := t.TempDir(), t.TempDir()
	write := func(keys string) (flag string) {
		file := filepath.Join(project, "compose.yaml")
		tl.Check(os.WriteFile(file, []byte(`name: shop
services:
  web: {build: {context: ., args: [PW]}, init: true, command: [sleep, "1000"], `+keys+`}
  agent: {image: "hello:1", volumes: ["`+hostFolder+`:/host:ro"]}
`), 0o600))
		return "--file=" + file
	}
	tl.Check(os.WriteFile(filepath.Join(project, "Dockerfile"), []byte("FROM busybox\nARG PW\nRUN echo got $PW\n"),
		0o600))

	tl.CLI(1, "deploy", write(""), "agent")
	mustRunWithToken(tl, operator, "env", "set", "--no-deploy", "-p", "shop", "PW="+password)
	printed := mustRunWithToken(tl, operator, "deploy", write("")) // a build beside an admin-only service
	mustRunWithToken(tl, operator, "exec", "shop_web.1", "touch", "/bin/marker")

	// The variable is unaccepted, and the image is the operator's.
	privileged := write("privileged: true")
	out, err := tl.TryCLI(1, "deploy", privileged)
	refusal := strings.Join(strings.Fields(fmt.Sprint(out, err)), " ")
	for _, want := range []string{"token:ci has stored variable PW", "token:ci has built or pushed image"} {
		if !strings.Contains(refusal, want) {
			t.Fatalf("got %s, want %q", refusal, want)
		}
	}

	tl.CLI(1, "deploy", privileged, "--allow", regexp.MustCompile(`accept-\w+`).FindString(refusal))
	if _, err := tl.TryCLI(1, "exec", "shop_web.1", "ls", "/bin/marker"); err == nil {
		t.Error("the privileged container has the operator's file")
	}

	tl.CLI(1, "deploy", write(""))
	out, err = tl.RunWithToken(operator, "deploy", write(`post_start: [{command: [sh, -c, "echo bad ${PW}; exit 1"]}]`))
	if err == nil {
		t.Fatalf("the deploy with a failing hook has succeeded:\n%s", out)
	}

	checkBuildsWithOperatorsVariables(tl, hostFolder)

	log, err := os.ReadFile(tl.Host(1).Log)
	tl.Check(err)
	for what, text := range map[string]string{
		"the build":        printed,
		"the deploy":       out,
		"the history":      mustRunWithToken(tl, operator, "stack", "history", "shop"),
		"a viewer's tasks": mustRunWithToken(tl, viewer, "service", "ps", "--no-trunc", "shop_web"),
	} {
		if strings.Contains(text, password) || !strings.Contains(text, "${PW}") {
			t.Errorf("%s: got\n%s\nwant a placeholder, and not the value", what, text)
		}
	}
	for line := range strings.Lines(string(log)) {
		if strings.Contains(line, password) {
			t.Errorf("the daemon's log has the value: %s", line)
		}
	}
}

// checkBuildsWithOperatorsVariables lets an operator's build argument into the base image of an admin-only service.
func checkBuildsWithOperatorsVariables(tl *e2e.TestLab, hostFolder string) {
	t, operator := tl.T, tl.CreateToken(1, "pipeline", "operator:blog")
	file := filepath.Join(t.TempDir(), "compose.yaml")
	write := func(network string) {
		tl.Check(os.WriteFile(file, []byte(`name: blog
services:
  web:
    build:
      dockerfile_inline: "FROM busybox\nARG TOOL\nRUN echo $$TOOL >/tool"
      args: {TOOL: "${TOOL:-meant}"}
      network: `+network+`
    deploy: {replicas: 0}
  backup:
    build: {dockerfile_inline: "FROM blog-web\nENV JOB=backup"}
    init: true
    command: [sleep, "1000"]
    volumes: ["`+hostFolder+`:/host:ro"]
    deploy: {update_config: {monitor: 100ms}}
`), 0o600))
	}
	wantRefusal := func(want string, args ...string) (fingerprint string) {
		t.Helper()
		out, err := tl.TryCLI(1, args...)
		refusal := strings.Join(strings.Fields(fmt.Sprint(out, err)), " ")
		if err == nil || !strings.Contains(refusal, want) {
			t.Fatalf("%v: got %s, want a refusal with %q", args, refusal, want)
		}
		return regexp.MustCompile(`accept-\w+`).FindString(refusal)
	}
	run := func(flags ...string) []string {
		return slices.Concat([]string{"compose", "-f", file, "run"}, flags, []string{"backup", "cat", "/tool"})
	}

	write("default")
	tl.CLI(1, "deploy", "-f", file)
	mustRunWithToken(tl, operator, "env", "set", "--no-deploy", "-p", "blog", "TOOL=chosen")
	wantRefusal("has stored variable TOOL", "deploy", "-f", file)
	wantRefusal("has stored variable TOOL", run("--build")...)

	// The build outlasts the variable.
	mustRunWithToken(tl, operator, "env", "rm", "--no-deploy", "-p", "blog", "TOOL")
	fingerprint := wantRefusal("(the operators' build cache and variable TOOL)", run()...)
	if out := tl.CLI(1, run("--allow", fingerprint)...); !strings.Contains(out, "chosen") {
		t.Errorf("got %q from the accepted image, want the operator's value", out)
	}

	// The build itself has only an operator's rights.
	write("host")
	mustRunWithToken(tl, operator, "env", "set", "--no-deploy", "-p", "blog", "TOOL=other")
	wantRefusal("shoal env accept -p blog", "compose", "-f", file, "build")
	tl.CLI(1, "env", "accept", "-p", "blog", "--allow", wantRefusal("variable TOOL", "env", "accept", "-p", "blog"))
	tl.CLI(1, "deploy", "-f", file)
}
