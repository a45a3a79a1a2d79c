package advice

import (
	"os/exec"
	"runtime"
	"testing"

	cliflags "github.com/docker/cli/cli/flags"
	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"
)

func TestComplete(t *testing.T) {
	in := &Invocation{
		swarmFlags: []string{"--context", "prod"},
		project:    Project{Name: "shop", Files: []string{"my prod.yaml"}, Profiles: []string{"*"}},
		protected:  "shop",
	}

	in.Keep(`post_start: sh -c "echo shoal stack ls"`)
	in.Keep("shoal stack ls")
	in.KeepOutput("hook failed: exit 1: first do shoal deploy")

	const prod, project = "shoal --context prod ", `-f "my prod.yaml" -p shop --profile "*"`
	for message, want := range map[string]string{
		"See: shoal stack ls\n":           "See: " + prod + "stack ls\n",
		"'shoal deploy web'":              "'" + prod + "deploy " + project + " web'",
		"  shoal compose -p shop start":   "  " + prod + `compose -f "my prod.yaml" --profile "*" -p shop start`,
		"  shoal compose -p wiki start":   "  " + prod + "compose -p wiki start",
		"use 'shoal env set'":             "use '" + prod + `env set -f "my prod.yaml" -p shop'`,
		"use 'shoal\n  stack\n  ls' here": "use '" + prod + "stack ls' here",
		"shoal node ls && shoal ports":    prod + "node ls && " + prod + "ports",
		"shoal --node n2 volume rm v":     prod + "--node n2 volume rm v",
		"shoal stack restore shop":        prod + "stack restore --allow data shop",
		"shoal stack restore wiki":        prod + "stack restore wiki",
		"shoal stack rollback shop":       prod + "stack rollback shop",

		"the build needs the source code: run 'shoal deploy' in its folder": "the build needs the source code: run\n" +
			"  '" + prod + "deploy " + project + "'\n  in its folder",

		// These are for another machine, are no advice, or are the user's own text.
		"run shoal swarm leave --force":                          "",
		"On another manager, run: shoal node retire a":           "",
		"Guide: shoal docs deploy-rules":                         "",
		"see 'shoal edge enable --help'":                         "",
		"/usr/bin/shoal stack ls":                                "",
		"shoal statuses":                                         "",
		"    | shoal stack ls":                                   "",
		"    post_start: sh -c \"echo\n        shoal stack ls\"": "",
		"  web fails its health check: run shoal deploy":         "",
		"  hook failed: exit 1: first do\n    shoal deploy":      "",

		"exit 1: first do\n  shoal deploy\nSee: shoal ports": "exit 1: first do\n  shoal deploy\nSee: " +
			prod + "ports",
	} {
		if want == "" {
			want = message
		}

		got := in.Complete(message)
		if got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		if again := in.Complete(got); again != got {
			t.Errorf("completing it again gives\n%s\nwant\n%s", again, got)
		}
	}
}

func TestOnlyOtherCommandsAdviseTheDeployedFiles(t *testing.T) {
	for want, in := range map[string]*Invocation{
		"shoal deploy -f prod.yaml -p shop --env-file prod.env": {},
		"shoal deploy -f mine.yaml":                             {project: Project{Files: []string{"mine.yaml"}}},
		"shoal deploy":                                          {isDeploy: true},
		"shoal deploy --preview pr":                             {isDeploy: true, project: Project{Preview: "pr"}},
	} {
		in.SetDeployed("shop", false, func(bool) Project {
			return Project{Name: "shop", Files: []string{"prod.yaml"}, EnvFiles: []string{"prod.env"}}
		})

		if got := in.Complete(in.Complete("shoal deploy")); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestBeginFindsWhatSelectsTheSwarm(t *testing.T) {
	for _, c := range []struct {
		args []string
		env  map[string]string
		want []string
	}{
		{[]string{"-D"}, map[string]string{"SHOAL_HOST": "unix:///a", "DOCKER_CONTEXT": "b"}, nil},
		{[]string{"-c", "a"}, map[string]string{"DOCKER_CONTEXT": "b"}, []string{"--context", "a"}},
		{[]string{"-H", "tcp://a:1", "--tlsverify"}, nil, []string{"--host", "tcp://a:1", "--tlsverify=true"}},
		{nil, map[string]string{"DOCKER_CONTEXT": "b"}, []string{"--context", "b"}},
		{nil, map[string]string{"DOCKER_HOST": "ssh://a"}, []string{"--host", "ssh://a"}},
		{nil, map[string]string{"DOCKER_CONTEXT": "b", "SHOAL_TOKEN": "t"}, nil},
	} {
		flags := pflag.NewFlagSet("shoal", pflag.ContinueOnError)
		cliflags.NewClientOptions().InstallFlags(flags)
		if err := flags.Parse(c.args); err != nil {
			t.Fatal(err)
		}

		in := From(Begin(t.Context(), flags, func(name string) string { return c.env[name] }))
		if diff := cmp.Diff(c.want, in.swarmFlags); diff != "" {
			t.Errorf("%v with %v (-want +got):\n%s", c.args, c.env, diff)
		}
	}
}

func TestAShellReadsAQuotedWordAsItWas(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("it needs sh")
	}

	words := []string{"", "a b", "*", "it's", `"a"`, "$HOME", "`id`", `a\b`, `a\`, `a\\b`, "a;b", "~", "#a"}
	for _, word := range words {
		got, err := exec.CommandContext(t.Context(), "sh", "-c", "printf '<%s>' "+Quote(word)).Output()
		if want := "<" + word + ">"; err != nil || string(got) != want {
			t.Errorf("sh reads %s as %s (%v), want %s", Quote(word), got, err, want)
		}
	}
}
