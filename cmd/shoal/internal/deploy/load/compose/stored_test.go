package compose

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"shoal.dev/shoal/internal/cluster"
)

func storeValues(t *testing.T, o *Options, file string, values map[string]string) {
	t.Helper()
	set, err := o.Stored.Apply(cluster.VariableChange{File: file, Set: values}, "", time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	o.Stored.VariableSet = set
}

func loadWithEnv(t *testing.T, o Options, want string) *Stack {
	t.Helper()
	s, err := Load("shop", o, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(s.Services[0].TaskTemplate.ContainerSpec.Env, " "); got != want {
		t.Errorf("got the environment %q, want %q", got, want)
	}
	return s
}

const projectWithVariables = `-- 1.yaml --
services:
  web:
    build: {context: ., args: [ARG, "URL=${URL:-x}"]}
    env_file: web.env
    environment: ["A=$A", "B=$B", "C=${C:-default}", "D=${D:-default}"]
-- .env --
A=local
B=local
C=local
-- given.env --
A=given
B=given
C=$B
-- web.env --
E=local
`

func TestPrecedenceOfStoredVariables(t *testing.T) {
	o := Options{Files: writeProject(t, projectWithVariables), Env: map[string]string{"A": "shell"}}
	storeValues(t, &o, ".env", map[string]string{"A": "swarm", "B": "swarm"})
	storeValues(t, &o, "web.env", map[string]string{"D": "other", "F": "pa$word"})

	s := loadWithEnv(t, o, "A=shell B=swarm C=local D=default E=local F=pa$word")
	if got, want := fmt.Sprint(s.VariableUse(false).Local), "[A C E (web.env)]"; got != want {
		t.Errorf("got the local variables %s, want %s", got, want)
	}
	for name, want := range map[string]bool{"ARG": true, "URL": true, "A": false} {
		if got := s.Builds()[0].UsesVariable(name); got != want {
			t.Errorf("the build uses %s: got %t, want %t", name, got, want)
		}
	}

	o.EnvFiles = []string{"given.env"}
	loadWithEnv(t, o, "A=shell B=given C=given D=default E=local F=pa$word")
}

func TestRereadHasTheEnvFilesOfACommit(t *testing.T) {
	o := Options{Files: writeProject(t, projectWithVariables), EnvFiles: []string{"given.env"}}
	s := loadWithEnv(t, o, "A=given B=given C=given D=default E=local")
	revision := cluster.Revision{Variables: new(s.VariableUse(true))}
	revision.Files, revision.Attachments = s.Files()

	again := Reread(revision)
	storeValues(t, &again, ".env", map[string]string{"A": "swarm", "D": "swarm"})
	loadWithEnv(t, again, "A=given B=given C=given D=swarm E=local")
}

func TestAllMissingVariablesAreReported(t *testing.T) {
	var got []string
	o := Options{Env: map[string]string{"SET": "1"}, OnMissingVariables: func(names []string) { got = names }}
	o.Files = writeProject(t, `-- 1.yaml --
services:
  web: {image: a, command: "${A:?} $B ${C:-c} ${SET:-$D} $$E"}
  off: {image: $F, profiles: [off]}
secrets:
  key: {environment: G}
`)

	_, err := Load("shop", o, io.Discard)
	if want := []string{"A", "B", "G"}; err == nil || !slices.Equal(got, want) {
		t.Errorf("got %v and the error %v, want %v and an error", got, err, want)
	}
}

const savedEnvFile = "export A=é # note\n\n# B=no\nB = 'pa$word#1'\nC=\"one\ntwo\"\nD=${A}!\nE=\n"

func TestImportReadsFilesAsPeopleSaveThem(t *testing.T) {
	want := map[string]string{"A": "é", "B": "pa$word#1", "C": "one\ntwo", "D": "é!", "E": ""}
	for _, end := range []string{"\n", "\r\n", "\r"} {
		text := strings.ReplaceAll(savedEnvFile, "\n", end)
		little, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
		big, _ := unicode.UTF16(unicode.BigEndian, unicode.UseBOM).NewEncoder().String(text)

		for _, data := range []string{text, strings.TrimSpace(text), "\ufeff" + text, little, big} {
			for _, file := range []string{".env", "web.env"} {
				change, warnings, err := EnvImport{Data: []byte(data), For: file}.Parse(Options{})
				if err != nil || len(warnings) > 0 || !maps.Equal(change.Set, want) || len(change.Templates) != 1 {
					t.Errorf("%s with %q: got %q, %q, %v; want %q", file, data, change.Set, warnings, err, want)
				}
			}
		}
	}

	for _, data := range []string{"A=hunter\xe9\n", "A=\"hunter\n", "A\x00=\x00h\x00"} {
		_, _, err := EnvImport{Data: []byte(data)}.Parse(Options{})
		if err == nil || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%q: got the error %v, want one without the value", data, err)
		}
	}
}

func FuzzEnvImport(f *testing.F) {
	f.Add([]byte(savedEnvFile))
	f.Fuzz(func(t *testing.T, data []byte) {
		change, _, err := EnvImport{Data: data}.Parse(Options{})
		if err != nil {
			return
		}

		set, err := cluster.VariableSet{}.Apply(change, "", time.Time{})
		if err == nil && len(set.Variables) != len(change.Set) {
			t.Errorf("stored %v of %q", set.Variables, change.Set)
		}
	})
}

func TestVariablesThatChooseImages(t *testing.T) {
	const project = `-- 1.yaml --
x-app: &app
  image: ${REGISTRY:-docker.io}/app:${TAG}
services:
  web:
    <<: *app
    environment: {image: $OTHER, VERSION: $TAG}
  worker:
    extends: web
  db:
    image: postgres:${PG}
-- .env --
PG=17
OTHER=x
`
	o := Options{Files: writeProject(t, project)}
	storeValues(t, &o, ".env", map[string]string{"TAG": "2"})
	s, err := Load("shop", o, io.Discard)
	if err != nil {
		t.Fatal(err)
	}

	const rest = " REGISTRY unset [shop_web shop_worker] TAG=2 [shop_web shop_worker]"
	for isCommit, want := range map[bool]string{false: "PG=17 [shop_db]" + rest, true: "PG unset [shop_db]" + rest} {
		var got []string
		for _, v := range s.VariableUse(isCommit).Images {
			value := "=" + v.Value
			if v.IsUnset {
				value = " unset"
			}
			got = append(got, fmt.Sprint(v.Name, value, " ", v.Services))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("from a commit: %t: got %q, want %s", isCommit, got, want)
		}
	}
}
