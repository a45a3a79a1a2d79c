package compose

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestAnInvalidEnvFileIsRefusedUnlessDockerWouldDeployIt(t *testing.T) {
	const (
		dotEnv = "-- 1.yaml --\nservices: {web: {image: x, environment: ['PW=${PW:-changeme}'],\n" +
			"  ports: ['${BIND:-0.0.0.0}:80:80']}}\n-- .env --\n"
		entry    = "-- 1.yaml --\nservices: {web: {image: x, env_file: a.env}}\n-- a.env --\n"
		refusal  = ".env:2: error: this line is not a valid"
		literal  = "warning: services.web.env_file: a.env is not valid"
		unneeded = "warning: the stack needs nothing"
	)

	for _, c := range []struct {
		name, project string
		mode          Mode
		want          string
	}{
		{"an open quote", dotEnv + "A=1\nT='secret", ModeCompose, refusal},
		{"a required variable", dotEnv + "T=${CI:?secret}", ModeCompose,
			".env:1: error: this line requires the variable CI"},
		{"a folder", "-- 1.yaml --\nservices: {web: {image: x}}\n-- .env/bin --\n", ModeCompose, ""},

		{"values are lost", dotEnv + "PW=secret\nT='a", ModeSwarm, refusal},
		{"the needed line is the bad one", dotEnv + "A=1\nPW secret", ModeSwarm, refusal},
		{"a quoted name", dotEnv + "A=1\n'BIND'=::1", ModeSwarm, refusal},
		{"a name with dots", "-- 1.yaml --\nservices: {web: {image: x, environment: [a.b]}}\n-- .env --\na.b=1\nT='a",
			ModeSwarm, refusal},
		{"another program's", dotEnv + "T='secret", ModeSwarm, unneeded},

		{"an env_file", entry + "A=\"1\"\nT='secret", ModeCompose, "file a.env: line 2 is not"},
		{"the advice", entry + "T='secret", ModeCompose, "format: raw"},
		{"as Docker reads it", entry + "T='secret", ModeSwarm, literal},
		{"required", entry + "K=${KEY:?}", ModeCompose, "requires the variable KEY"},
		{"required in the mode swarm", entry + "K=${KEY:?}", ModeSwarm, "requires the variable KEY"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var out strings.Builder
			o := Options{Files: writeProject(t, c.project), IsComposeMode: c.mode == ModeCompose}
			_, err := Load("shop", o, &out)

			got := out.String()
			if err != nil {
				got = err.Error()
			}

			isRefused := c.want != "" && !strings.Contains(c.want, "warning")
			if !strings.Contains(got, c.want) || isRefused != (err != nil) || strings.Contains(got, "secret") {
				t.Errorf("got %q, want %q and no value", got, c.want)
			}
			if _, err := ReadOutline(o); err != nil {
				t.Errorf("commands that only look get the error %v", err)
			}
		})
	}
}

func TestRemovingARequiredVariableDoesNotDropACommittedEnvFile(t *testing.T) {
	o := Reread(cluster.Revision{
		Files:     []File{{Name: "1.yaml", Text: "services: {web: {image: x, environment: ['PW=${PW:-changeme}']}}"}},
		Variables: &cluster.VariableUse{Committed: []File{{Name: ".env", Text: "PW=${KEY:?}"}}},
	})
	if _, err := Load("shop", o, io.Discard); !strings.Contains(fmt.Sprint(err), "requires the variable KEY") {
		t.Errorf("got %v, want an error about KEY", err)
	}
}

func TestAPreviewsInvalidEnvFileIsNamed(t *testing.T) {
	o := Options{Files: writeProject(t, "-- 1.yaml --\nservices: {web: {image: x}}\n-- .env.preview --\nT='a")}
	o.IsComposeMode, o.Preview = true, &shoalapi.Preview{}
	if _, err := Load("shop", o, io.Discard); !strings.HasPrefix(fmt.Sprint(err), ".env.preview:1: error") {
		t.Errorf("got %v, want an error in .env.preview", err)
	}
}

func TestAnInvalidEnvFileChoosesNoOtherStack(t *testing.T) {
	const refusal = "name the stack with -p"
	for _, c := range []struct{ nameInFile, dotEnv, given, want string }{
		{"shop", "A=1", "", "shop"},
		{"shop", "COMPOSE_PROJECT_NAME=staging", "", refusal},
		{"${APP:-shop}", "APP=staging", "", refusal},
		{"shop", "COMPOSE_FILE=staging.yaml", "", refusal},
		{"shop", "COMPOSE_FILE=staging.yaml", "staging", "staging"},
	} {
		writeProject(t, fmt.Sprintf("-- compose.yaml --\nname: %s\n-- .env --\n%s\nT='a", c.nameInFile, c.dotEnv))
		name, err := FindProject(&Options{}, c.given)
		if name != c.want && (c.want != refusal || !strings.HasSuffix(fmt.Sprint(err), refusal)) {
			t.Errorf("%+v: got %q and the error %v", c, name, err)
		}
	}
}
