package compose

import (
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	specloader "github.com/compose-spec/compose-go/v2/loader"
	spectypes "github.com/compose-spec/compose-go/v2/types"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

var variables = map[string]string{"SET": "set", "EMPTY": "", "DOMAIN": "a.test", "DOLLAR": "pa$word", "TWO": "2"}

// loadBySpec returns what compose-go's loader, our oracle, makes of the files.
func loadBySpec(t *testing.T, files []string) *spectypes.Project {
	t.Helper()
	details := spectypes.ConfigDetails{
		WorkingDir:  filepath.Dir(files[0]),
		ConfigFiles: spectypes.ToConfigFiles(files),
		Environment: variables,
	}
	project, err := specloader.LoadWithContext(t.Context(), details, func(o *specloader.Options) {
		o.SetProjectName("s", true)
		o.SkipNormalization = true
	})
	if err != nil {
		t.Fatal(err)
	}

	return project
}

func mustLoad(t *testing.T, files ...string) *Stack {
	t.Helper()
	stack, err := Load("s", Options{Files: files, Env: variables}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	return stack
}

func TestVariablesFollowTheSpecification(t *testing.T) {
	texts := []string{
		"${SET:?set a non-empty password}", "${SET?a-b}", "${EMPTY?a-b}", "${SET:-https://${DOMAIN}}",
		"${UNSET:-https://${DOMAIN}}", "${UNSET:-${EMPTY:-${SET}}}/x", "${SET:+yes}", "${EMPTY:+yes}", "${EMPTY+yes}",
		"${UNSET+$SET}", "${UNSET-a:-b}", "${EMPTY-a}", "${UNSET:-a?b} ${SET}", "echo $(date)", "^/(sys|proc)($|/)",
		"$$SET $$$SET $${SET}", "$DOLLAR ${UNSET:-$DOLLAR}", "a$UNSET-b", "5$", "$1",
	}
	text := "services:\n  a:\n    image: x\n    environment:\n      SET: ''\n      DOMAIN:\n"
	for i, value := range texts {
		text += fmt.Sprintf("      V%d: '%s'\n", i, value)
	}

	files := writeFiles(t, nil, text)
	got := mustLoad(t, files...).Services[0].TaskTemplate.ContainerSpec.Env
	for name, want := range loadBySpec(t, files).Services["a"].Environment {
		if !slices.Contains(got, name+"="+*want) {
			t.Errorf("want %s=%s in %q", name, *want, got)
		}
	}
}

// compose-go's loader is no oracle for these.
func TestDefaultsWithBracesOrLines(t *testing.T) {
	for text, want := range map[string]string{
		"${SET:-web-{{.Task.Slot}}}":        "set",
		"${UNSET:-web-{{.Task.Slot}}}-$SET": "web-{{.Task.Slot}}-set",
		`${SET:-{"a":{"b":1}}}`:             "set",
		"${UNSET:-a\nb}\n${SET:-c\nd}":      "a\nb\nset",
		"{{.Node.ID}} ${SET}":               "{{.Node.ID}} set",
	} {
		if got, found := (&adapter{Options: Options{Env: variables}}).substitute(text); got != want || len(found) > 0 {
			t.Errorf("%q: got %q, %v; want %q", text, got, found, want)
		}
	}
}

func TestOnlyVariablesThatCountAreReported(t *testing.T) {
	for text, want := range map[string]string{
		"${UNSET:?set it}":           "error: variable UNSET is required: set it",
		"${EMPTY:?a non-empty one}":  "error: variable EMPTY is required: a non-empty one",
		"${UNSET?}":                  "error: variable UNSET is required: set it in the environment or in .env",
		"${UNSET:?for $DOMAIN}":      "error: variable UNSET is required: for a.test",
		"${EMPTY:-${UNSET:?set it}}": "error: variable UNSET is required: set it",
		"${SET:-${UNSET:?set it}}":   "",
		"${SET:-$UNSET}":             "",
		"${UNSET:+$UNSET}":           "",
		"${EMPTY:-x${UNSET}}":        "warning: variable UNSET is not set and becomes empty",
		"$UNSET-x":                   "warning: variable UNSET is not set and becomes empty",
		"${{ secrets.X }}":           "error: invalid ${...}: write",
		"hunter2${":                  "error: invalid ${...}: write",
	} {
		_, found := (&adapter{Options: Options{Env: variables}}).substitute(text)
		got := fmt.Sprint(found)
		if (want == "") != (len(found) == 0) || !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %s, want %q", text, got, want)
		}
	}
}

func FuzzSubstitute(f *testing.F) {
	f.Add("${SET:-${UNSET:?x}} $$ $A ${EMPTY:+{}}")
	f.Fuzz(func(t *testing.T, text string) {
		got, _ := (&adapter{Options: Options{Env: variables}}).substitute(text)
		if strings.Count(got, "\x00") > strings.Count(text, "\x00") {
			t.Errorf("%q became %q, with a mark", text, got)
		}
	})
}

// Each set of files must give the same objects as the one file that compose-go makes of it.
func TestFilesMergeByTheSpecification(t *testing.T) {
	service := func(keys string) string { return "services: {a: {image: x, " + keys + "}}\n" }
	mounted := service("volumes: ['data:/d']")
	for name, texts := range map[string][]string{
		"labels of a volume": {mounted + "volumes: {data: {labels: {shoal.backup: loc}}}",
			"volumes: {data: {labels: [shoal.copies=1]}}", "volumes: {data: {name: prod}}", "volumes: {data: }"},
		"a network": {service("networks: [n]") + "networks: {n: {internal: true}}", "networks: {n: {attachable: true}}"},
		"a secret":  {service("secrets: [p]") + "secrets: {p: {external: true}}", "secrets: {p: {name: prod}}"},
		"a test": {service("healthcheck: {test: [CMD, 'true'], retries: 2}"),
			service("healthcheck: {test: [CMD, 'false']}")},
		"zero values": {
			service("environment: {A: '1', B: '2'}, read_only: true, init: true, user: u, command: [c], entrypoint: e, " +
				"deploy: {replicas: 2, update_config: {delay: 10s, parallelism: 2}}"),
			service("environment: [A=], read_only: false, init: false, user: '', command: [], entrypoint: [], " +
				"deploy: {replicas: 0, update_config: {delay: 0s}}"),
		},
		"reset": {
			mounted + "volumes: {data: }",
			service("ports: ['80:80'], environment: {A: '1', B: '2'}, deploy: {placement: {constraints: [node.id==a]}}"),
			service("ports: !reset [], volumes: !reset [], environment: {A: !reset null}, " +
				"deploy: {placement: {constraints: !reset []}}"),
		},
		"override": {
			service("ports: ['80:80'], labels: {a: b}, deploy: {replicas: 1}"),
			service("ports: !override ['81:80'], labels: !override {c: d}, deploy: {replicas: !override 2}"),
		},
		"a tag in an anchor": {service("dns: [192.0.2.1]"),
			"x-a: &a {dns: !override [192.0.2.2]}\nservices: {a: {<<: *a}}"},
		"a service that is reset": {"services: {a: {image: x}, b: {image: x}}", "services: {b: !reset null}"},
		"lists": {
			service("dns: 192.0.2.1, cap_add: [CHOWN], extra_hosts: ['a:192.0.2.1'], sysctls: {net.a: 1}, "+
				"networks: {default: {aliases: [one]}}, logging: {driver: local}") + "networks: {default: }",
			service("dns: [192.0.2.2, 192.0.2.1], cap_add: [CHOWN, KILL], extra_hosts: {b: 192.0.2.2}, sysctls: [net.b=2], " +
				"networks: {default: {aliases: [two]}}, logging: {options: {max-size: 1m}}"),
		},
		"mounts": {service("volumes: ['/z:/z', '/a:/a']"), service("volumes: [{type: bind, source: /b, target: /z}]")},
		"targets of secrets": {
			service("secrets: [p, {source: p, target: /t}]") + "secrets: {p: {external: true}, q: {external: true}}",
			service("secrets: [{source: q, target: /t}, {source: p, target: /u}]"),
		},
		"environment before env_file": {service("environment: {A: own}"), service("env_file: a.env")},
		"variables":                   {service("deploy: {replicas: 1}"), service("deploy: {replicas: $TWO}, tty: '${X:-true}'")},
	} {
		t.Run(name, func(t *testing.T) {
			files := writeFiles(t, map[string]string{"a.env": "A=file\nB=file"}, texts...)
			merged, err := loadBySpec(t, files).MarshalYAML()
			if err != nil {
				t.Fatal(err)
			}

			got, want := mustLoad(t, files...), mustLoad(t, writeFiles(t, nil, string(merged))...)
			if d := cmp.Diff(unspell(t, want), unspell(t, got)); d != "" {
				t.Errorf("compose-go's, and ours:\n%s", d)
			}
		})
	}
}

// unspell returns a stack's objects without what the oracle only spells otherwise.
func unspell(t *testing.T, stack *Stack) (objects any) {
	t.Helper()
	for _, s := range stack.Services {
		c := s.TaskTemplate.ContainerSpec
		slices.SortFunc(c.Mounts, func(a, b mount.Mount) int { return strings.Compare(a.Target, b.Target) })
		for i := range c.Mounts {
			c.Mounts[i].BindOptions = nil
		}
		for _, r := range c.Secrets {
			r.File.Name = strings.TrimPrefix(r.File.Name, "/run/secrets/")
		}
		slices.SortFunc(c.Secrets, func(a, b *swarm.SecretReference) int { return strings.Compare(a.File.Name, b.File.Name) })
	}

	if err := json.Unmarshal(toJSON(t, stack), &objects); err != nil {
		t.Fatal(err)
	}
	return objects
}

// Where Compose keeps two entries that cannot both work, the later one wins. These files mean what they always did.
func TestLaterFileReplacesWhatItCollidesWith(t *testing.T) {
	const objects = "}}\nsecrets: {p: {file: p}}\nconfigs: {c: {file: p}}\nvolumes: {vol: {labels: {a: b}}}"
	for _, c := range [][2]string{
		{"ports: ['80:80', '90-92:90-92', '127.0.0.1:70-71:70-71']", "ports: ['80:81', {published: '91', target: 1}, '70:1']"},
		{"secrets: [p], configs: [c]", "secrets: [{source: p, target: p, mode: 0400}], configs: [{source: c, target: /c}]"},
		{"tmpfs: /run, shm_size: 1m, volumes: ['vol:/z', 'vol:/a']", "volumes: ['vol:/run', 'vol:/dev/shm'], tmpfs: ['/z:size=1m']"},
		{"volumes: ['vol:/z', 'vol:/a']", "user: u"},
		{"user: u", "volumes: ['vol:/z', 'vol:/a']"},
		{"depends_on: [d, c, b]}, b: {image: x}, c: {image: x}, d: {image: x", "depends_on: {c: {condition: service_healthy}}"},
		{"secrets: [p], volumes: ['vol:/v']", "}}\nsecrets: {p: {external: true}}\nvolumes: {vol: {external: true"},
		{"secrets: [p]", "}}\nsecrets: {p: {environment: SET"},
	} {
		stack := mustLoad(t, writeFiles(t, map[string]string{"p": "x"},
			"services: {a: {image: x, "+c[0]+objects, "services: {a: {"+c[1]+"}}")...)
		if got, want := toJSON(t, stack), toJSON(t, stack.ReadAsDocker()); string(got) != string(want) {
			t.Errorf("%s, then %s:\ngot  %s\nwant %s", c[0], c[1], got, want)
		}
	}
}

func TestFindingsNameTheFileThatHasTheValue(t *testing.T) {
	const head = "services:\n  a:\n    image: x\n"
	for _, c := range []struct{ first, second, want string }{
		{"    ports:\n      - 80\n      - nothing\n", "    ports:\n      - 81\n      - 82\n", "0.yaml:6: error"},
		{"    ports:\n      - 80\n      - 81\n", "    ports:\n      - nothing\n      - 82\n", "1.yaml:5: error"},
		{"    tmpfs:\n      - /a\n", "    tmpfs:\n      - /b:exec\n      - /c\n", "1.yaml:5: warning"},
		{"    deploy:\n      replicas: many\n", "    deploy:\n      mode: replicated\n", "0.yaml:5: error"},
		{"    user: ${UNSET:?}\n", "    user: u\n", "0.yaml:4: error: variable UNSET is required"},
		{"    logging: {driver: local}\n", "    tty: true\n    logging: none\n", "1.yaml:5: error: services.a.logging does not"},
		{"    mem_limit: 1,5G\n", "    deploy: {replicas: 1}\n", `0.yaml:4: error: services.a.mem_limit: "1,5G" is not a size`},
	} {
		_, found, err := validate("s", Options{Files: writeFiles(t, nil, head+c.first, head+c.second)})
		if err != nil || len(found) != 1 || !strings.Contains(found[0].String(), c.want) {
			t.Errorf("got %v, %v; want %s", found, err, c.want)
		}
	}
}

func TestOrdinarySpellingsAreAccepted(t *testing.T) {
	for loose, strict := range map[string]string{
		`deploy: {replicas: "2", update_config: {parallelism: "2", max_failure_ratio: "0.5"}}`://
		`deploy: {replicas: 2, update_config: {parallelism: 2, max_failure_ratio: 0.5}}`,
		`healthcheck: {test: x, retries: "3", interval: }`:            `healthcheck: {test: x, retries: 3}`,
		`ulimits: {nofile: "1024", nproc: {soft: "1", hard: "2"}}`:    `ulimits: {nofile: 1024, nproc: {soft: 1, hard: 2}}`,
		`read_only: "true", init: yes, scale: "2", pids_limit: "9"`:   `read_only: true, init: true, scale: 2, pids_limit: 9`,
		`deploy: {labels: , placement: {constraints: }, resources: }`: `deploy: {}`,
		`environment: [A=1, A=2, A=1], cap_add: [KILL, KILL]`:         `environment: [A=1], cap_add: [KILL]`,
		`deploy: {resources: {limits: {memory: 67108864}}}`:           `mem_limit: 64m`,
		`expose: [80, "81"]`: ``,
	} {
		stack, found, err := validate("s", Options{Files: writeFiles(t, nil, "services: {a: {image: x, "+loose+"}}")})
		want := mustLoad(t, writeFiles(t, nil, "services: {a: {image: x, "+strict+"}}")...)
		if err != nil || len(found) > 0 || string(toJSON(t, stack)) != string(toJSON(t, want)) {
			t.Errorf("%s: got %s, %v, %v; want %s", loose, toJSON(t, stack), found, err, toJSON(t, want))
		}
	}
}

func TestVariablesOfWhatIsNotDeployedAreNotRequired(t *testing.T) {
	mustLoad(t, writeFiles(t, nil, "name: ${N:?}\nservices:\n  a: {image: x, build: {args: ['${A:?}']}}\n"+
		"  b: {image: '${B:?}', profiles: [debug]}")...)
}

// Version 0.3.0 read these so, and an unchanged file must restart nothing.
func TestMergedListsKeepTheirRepetitions(t *testing.T) {
	service := func(keys string) string { return "services: {b: {image: x}, a: {image: x, " + keys + "}}\n" }
	for _, tc := range []struct{ key, first, second, want string }{
		{"deploy: {placement: {constraints: %s}}", "[node.id==a]", "[node.id==a]", "[node.id==a, node.id==a]"},
		{"pre_start: %s", "[{command: a}]", "[{command: b}, {command: a}]", "[{command: a}, {command: b}, {command: a}]"},
		{"group_add: %s", "[a, b]", "[a]", "[a, b, a]"},
		{"extra_hosts: %s", "['a:192.0.2.1', 'b:192.0.2.2']", "['a:192.0.2.1']", "['a:192.0.2.1', 'b:192.0.2.2']"},
		{"extra_hosts: %s", "{c: '::3'}", "['a=::1', 'b=::2', 'a=::1']", "['c=::3', 'b=::2', 'a=::1']"},
		{"networks: %s", "one", "other", "null"},
		{"networks: %s", "[default]", "other", "[default]"},
		{"depends_on: %s", "[b]", "false", "[b]"},
	} {
		file := func(value string) string { return service(fmt.Sprintf(tc.key, value)) }
		got := mustLoad(t, writeFiles(t, nil, file(tc.first), file(tc.second))...)
		want := mustLoad(t, writeFiles(t, nil, file(tc.want))...)
		if d := cmp.Diff(unspell(t, want), unspell(t, got)); d != "" {
			t.Errorf("%s:\n%s", tc.key, d)
		}
	}
}
