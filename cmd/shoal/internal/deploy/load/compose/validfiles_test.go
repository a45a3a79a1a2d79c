package compose

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestWhatValidateReports(t *testing.T) {
	const mounted = "services: {a: {image: x, volumes: ['./k:/k']}}\n" + PermissionsKey + ": "
	for file, want := range map[string]string{
		"services: {a.b: {image: x}, php7.4: {image: x, depends_on: [a.b]}}":                 "",
		"services: {a..b: {image: x}}":                                                       "DNS name",
		"services: {a: {image: x, deploy: {labels: {shoal.htpp: a.test}}}}":                  "nearest known label is shoal.http",
		"services: {a: {image: x, ports: ['1-65535:1-65535']}}":                              "65535 ports",
		"services: {a: {image: x, environment: [BIG=" + strings.Repeat("x", 140_000) + "]}}": "variable BIG has",

		mounted + "{./k: {mode: 0600, owner: 999:999}}": "",
		mounted + "{./k: {mode: 4755}}":                 "up to 0777",
		mounted + "{./k: {owner: www}}":                 "write numbers",
		mounted + "{./k: {user: 1}}":                    "unknown key",
		mounted + "{./j: {mode: 600}}":                  "no service mounts",
		mounted + "{/k: {mode: 600}}":                   "of the project",
		mounted + "[./k]":                               "must be a mapping",
	} {
		var out strings.Builder
		opts := Options{Files: writeFiles(t, nil, file, "# an override\n"), IsComposeMode: true}
		_, count, err := PrintFindings(&out, "s", opts)
		if err != nil || !strings.Contains(out.String(), want) || count != min(len(want), 1) {
			t.Errorf("%.120s: got %v and %q, want %q", file, err, &out, want)
		}
	}
}

func TestPermissionsOfAllFilesAreMerged(t *testing.T) {
	files := writeFiles(t, map[string]string{"db/c.yaml": PermissionsKey + ": {./k: {mode: 0600, owner: 1}}"},
		"include: [db/c.yaml]\nservices: {a: {image: x, volumes: ['./db:/k']}}", PermissionsKey+": {db/k: {owner: '2:3'}}")

	var out strings.Builder
	err := PrintConfig(Options{Files: files, IsComposeMode: true}, &out, io.Discard)
	got := strings.Join(strings.Fields(strings.ReplaceAll(out.String(), `"`, "")), " ")
	if want := "./db/k: mode: 0600 owner: 2:3"; err != nil || !strings.Contains(got, want) {
		t.Errorf("got %v and %s, want %s", err, got, want)
	}
}

func TestErrorsOfUnnamedServicesWait(t *testing.T) {
	file := `secrets: {key: {file: missing}}
networks: {outer: {external: true}}
services:
  nginx: {image: x, ports: ["80:80"]}
  apache: {image: x, ports: ["80:80"], networks: [outer]}
  variable: {image: "${UNSET:?}"}
  secret: {image: x, secrets: [key]}
  envfile: {image: x, env_file: missing}
`
	for i := range maxFailures + 1 {
		file += fmt.Sprintf("  bad%d: {image: x, tty: [1]}\n", i)
	}

	var warnings strings.Builder
	opts := Options{Files: writeFiles(t, nil, file), Named: []string{"nginx"}, DefersUnnamed: true}
	stack, err := Load("s", opts, &warnings)
	if err == nil {
		err = stack.CheckServices(opts.Named, &warnings)
	}
	if err != nil || warnings.Len() > 0 || len(stack.ExternalNetworks) > 0 {
		t.Fatalf("got %v and the warnings %q, want neither, and no external network", err, &warnings)
	}

	for _, needed := range []string{"variable", "secret", "envfile", "bad0"} {
		if stack.CheckServices([]string{"nginx", needed}, io.Discard) == nil {
			t.Errorf("got no error although %s is deployed too", needed)
		}
	}
}

func TestOnlyPWDSourcesCanBecomeRelative(t *testing.T) {
	files := writeFiles(t, nil, `services: {a: {image: x, volumes: ["${PWD}/a:/a:ro", "$PWD/node:/n", "$DIR/b:/b",
  {type: bind, source: "${PWD:-.}", target: /c}]}}`)
	dir := filepath.Dir(files[0])
	opts := Options{Files: files, IsComposeMode: true, Env: map[string]string{"PWD": dir, "DIR": dir}}
	opts.MeansProjectPath = func(b Bind) (bool, error) { return b.Source != "node", nil }

	stack, err := Load("s", opts, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if b := stack.Binds(); len(b) != 2 || b[0].Source != "a" || !b[0].ReadOnly || b[1].Source != "." {
		t.Errorf("got %+v, want a, read-only, and the project's folder", b)
	}
}

func TestLongPortRangeKeepsItsMapping(t *testing.T) {
	_, ports := parsePorts("1000-1450:2000-2450/udp")
	if len(ports) != 451 {
		t.Fatalf("got %d ports, want 451", len(ports))
	}
	for i, p := range ports {
		if int(p.Published) != 1000+i || int(p.Target) != 2000+i || p.Protocol != "udp" {
			t.Fatalf("got %+v, want %d:%d/udp", p, 1000+i, 2000+i)
		}
	}
}

func TestHugeConfigIsNotRead(t *testing.T) {
	files := writeFiles(t, map[string]string{"big": ""}, "services: {a: {image: x}}\nconfigs: {c: {file: big}}")
	if err := os.Truncate(filepath.Join(filepath.Dir(files[0]), "big"), 2*maxFileSize); err != nil {
		t.Fatal(err)
	}

	if _, err := Load("s", Options{Files: files}, io.Discard); !strings.Contains(fmt.Sprint(err), "big has more than") {
		t.Errorf("got %v, want the reader's limit", err)
	}
}

func TestDollarWarningNamesTheVariableButNotItsValue(t *testing.T) {
	_, warnings, err := EnvImport{Data: []byte("A=1\nB=$A\nPW=pa$word\nC='$x'\nD=${y:-1}\n")}.Parse(Options{})
	warning := strings.Join(warnings, "\n")
	if err != nil || !strings.Contains(warning, "value of PW refers") || strings.Contains(warning, "word") {
		t.Errorf("got %v and %q, want a warning about PW alone", err, warning)
	}
}
