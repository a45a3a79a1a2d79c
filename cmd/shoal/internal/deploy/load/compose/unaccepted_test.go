package compose

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

// storeAsOperator stores a placeholder's value, or with "" removes it, as an operator who is not the one who deploys.
func storeAsOperator(t *testing.T, o *Options, name, value string) {
	t.Helper()
	if value != "" {
		storeValues(t, o, cluster.DotEnv, map[string]string{name: value})
	}

	id := cluster.VariableID{File: cluster.DotEnv, Name: name}
	o.Stored.Unaccepted = o.Stored.Unaccepted.With(
		cluster.UnacceptedVariable{VariableID: id, By: "anna", IsRemoved: value == ""})
}

func TestOperatorsVariableChoosesNothingOnThisHost(t *testing.T) {
	const outside = "outside the project"
	service := func(keys string) string { return "services: {web: {image: x, " + keys + "}}\n" }
	config := func(keys string) string { return service("configs: [c]") + "configs: {c: {" + keys + "}}\n" }
	secret := func(keys string) string { return service("secrets: [s]") + "secrets: {s: {" + keys + "}}\n" }

	for name, tt := range map[string]struct{ file, value, want string }{
		"config":                {config(`file: "${V:-./own}"`), "../private", outside},
		"absolute path":         {config(`file: "${V:?}"`), "/no/such/file", outside},
		"part of a path":        {config(`file: "./${V}/private"`), "..", outside},
		"link":                  {config(`file: "${V}"`), "link/private", outside},
		"through .env":          {config(`file: "${DERIVED}"`), "..", outside},
		"removal":               {config(`file: "${V:-..}/private"`), "", outside},
		"secret":                {secret(`file: "${V}"`), "../private", outside},
		"command":               {secret(`x-command: "echo ${V}"`), "x", "the command of secret s"},
		"shell's variable":      {secret(`environment: "${V}"`), "CLOUD_KEY", "CLOUD_KEY of your shell"},
		"passed-on variable":    {service(`environment: ["${V}"]`), "CLOUD_KEY", "CLOUD_KEY of your shell"},
		"build argument":        {service(`build: {context: ., args: ["${V}"]}`), "CLOUD_KEY", "CLOUD_KEY of your shell"},
		"env_file":              {service(`env_file: "${V}"`), "../private", outside},
		"long env_file":         {service(`env_file: [{path: "${V}"}]`), "../private", outside},
		"label_file":            {service(`label_file: ["${V}"]`), "../private", outside},
		"seccomp profile":       {service(`security_opt: ["seccomp=${V}"]`), "../private", outside},
		"copied folder":         {service(`volumes: ["./${V}:/x:ro"]`), "..", outside},
		"build":                 {service(`build: "${V}"`), "..", outside},
		"build context":         {service(`build: {context: "${V}"}`), "~", outside},
		"Dockerfile":            {service(`build: {dockerfile: "${V}"}`), "../private", outside},
		"named context":         {service(`build: {additional_contexts: {a: "${V}"}}`), "..", outside},
		"listed context":        {service(`build: {additional_contexts: ["a=${V}"]}`), "..", outside},
		"include":               {service("") + `include: ["${V}"]`, "../other.yaml", outside},
		"include's env_file":    {service("") + `include: [{path: own.yaml, env_file: "${V}"}]`, "../private", outside},
		"extends":               {service(`extends: {file: "${V}", service: other}`), "../other.yaml", outside},
		"file in the project":   {config(`file: "${V}"`), "own", ""},
		"the author's own path": {service(`env_file: ../private, environment: ["A=${V}"]`), "../private", ""},
		"the author's command":  {secret(`x-command: "echo a", labels: {a: "${V}"}`), "x", ""},
		"path on a node":        {service(`volumes: ["${V}:/x"]`), "/srv", ""},
	} {
		t.Run(name, func(t *testing.T) {
			const other = "services: {other: {image: x}}\n"
			writeProject(t, "-- private --\nA=private\n-- other.yaml --\n"+other+"-- shop/own.yaml --\n"+other+
				"-- shop/own --\nown\n-- shop/.env --\nDERIVED=${V:-.}/private\n-- shop/compose.yaml --\n"+tt.file+"\n")
			if err := os.Symlink("..", "shop/link"); err != nil {
				t.Fatal(err)
			}

			o := Options{Files: []string{"shop/compose.yaml"}, Env: map[string]string{"CLOUD_KEY": "k"}}
			o.IsComposeMode = true
			storeAsOperator(t, &o, "A", "harmless")
			storeAsOperator(t, &o, "V", tt.value)
			storeAsOperator(t, &o, "Z", "harmless")

			_, err := Load("shop", o, io.Discard)
			namesCause := strings.Contains(fmt.Sprint(err), tt.want) && strings.Contains(fmt.Sprint(err), "ed V. To accept")
			if (tt.want == "" && err != nil) || (tt.want != "" && !namesCause) {
				t.Errorf("got the error %v, want %q", err, tt.want)
			}

			o.Stored.Unaccepted = nil
			if _, err := Load("shop", o, io.Discard); strings.Contains(fmt.Sprint(err), "operator") {
				t.Errorf("an accepted value was refused: %v", err)
			}
		})
	}
}

func TestOperatorsProfileCopiesNothingFromOutside(t *testing.T) {
	o := Options{IsComposeMode: true, Files: writeProject(t, `-- 1.yaml --
services:
  web: {image: x}
  tool: {image: x, profiles: [tools], volumes: ["..:/parent:ro"]}
`)}
	storeAsOperator(t, &o, "COMPOSE_PROFILES", "tools")
	if _, err := Load("shop", o, io.Discard); !strings.Contains(fmt.Sprint(err), "anna has stored COMPOSE_PROFILES") {
		t.Errorf("got the error %v, want a refusal", err)
	}
}

func TestOperatorsListOfFilesChoosesNoCommand(t *testing.T) {
	for name, tt := range map[string]struct {
		list      string
		isRefused bool
	}{
		"a file with a command":   {"compose.yaml:debug.yaml", true},
		"a file without":          {"compose.yaml:prod.yaml", false},
		"the removal of the list": {"", true},
	} {
		t.Run(name, func(t *testing.T) {
			writeProject(t, `-- compose.yaml --
services: {web: {image: x}}
secrets: {usual: {x-command: "echo usual"}}
-- prod.yaml --
services: {web: {image: y}}
-- debug.yaml --
secrets: {debug: {x-command: "echo debug"}}
`)
			var o Options
			if _, err := FindProject(&o, "shop"); err != nil {
				t.Fatal(err)
			}

			storeAsOperator(t, &o, envFile, tt.list)
			if _, err := o.UseStoredFiles(); err != nil {
				t.Fatal(err)
			}

			_, err := Load("shop", o, io.Discard)
			if isRefused := strings.Contains(fmt.Sprint(err), "COMPOSE_FILE. To accept"); isRefused != tt.isRefused ||
				(!isRefused && err != nil) {
				t.Errorf("got the error %v, want a refusal: %t", err, tt.isRefused)
			}
		})
	}
}
