package compose

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// splitArchive returns the files of a text in which a line "-- NAME --" begins each.
func splitArchive(archive string) (files []File) {
	for _, part := range strings.Split("\n"+archive, "\n-- ")[1:] {
		name, text, _ := strings.Cut(part+"\n", " --\n")
		files = append(files, File{Name: name, Text: text})
	}
	return files
}

// writeProject writes the files of an archive, enters their folder, and returns those whose names begin with a digit.
func writeProject(t *testing.T, archive string) (given []string) {
	t.Helper()
	files := map[string]string{}
	for _, f := range splitArchive(archive) {
		files[f.Name] = f.Text
		if strings.ContainsAny(f.Name[:1], "0123456789") {
			given = append(given, f.Name)
		}
	}

	t.Chdir(filepath.Dir(writeFiles(t, files, "")[0]))
	return given
}

// Each project must give the same objects as the one file that compose-go makes of it.
var projects = map[string]string{
	"extends in one file": `
-- 1.yaml --
services:
  c: {extends: b, environment: [C=c], command: [c]}
  b: {extends: {service: a}, environment: {A: b, B: b}, cap_add: [KILL], deploy: {replicas: 2}}
  a: {image: x, environment: {A: a, Z: $SET}, command: [a, b], cap_add: [CHOWN], deploy: {labels: {a: b}}}
`,
	"extends across folders": `
-- 1.yaml --
services:
  a: {extends: {file: lib/web.yaml, service: web}, volumes: ["./own:/own", "./over:/over"], env_file: a.env}
volumes: {named: }
-- lib/web.yaml --
services:
  web:
    extends: {file: ../deep/er/base.yaml, service: base}
    volumes: ["./web:/web:ro", "./lost:/over", ".:/dot", "..:/up", "named:/named", "/abs:/abs", /anonymous]
    env_file: [{path: a.env}]
  unused: {image: x, cpu_count: "0"}
-- deep/er/base.yaml --
services:
  base: {extends: root, volumes: [{type: bind, source: base, target: /base}]}
  root: {image: x, env_file: ./a.env, user: $SET}
-- a.env --
A=top
-- lib/a.env --
A=lib
B=lib
-- deep/er/a.env --
B=deep
C=deep
`,
	"extends with tags": `
-- 1.yaml --
services:
  a: {image: x, dns: [192.0.2.1], user: u, environment: {A: a, B: b}}
  b: {extends: a, dns: !override [192.0.2.2], user: !reset null, environment: {A: !reset null}}
`,
	"extends before a later file": `
-- 1.yaml --
services:
  a: {image: x, user: one}
  b: {extends: a}
-- 2.yaml --
services:
  a: {user: two}
  b: {extends: {file: lib/c.yaml, service: c}, tty: true}
-- lib/c.yaml --
services: {c: {hostname: c, volumes: ["./c:/c"]}}
`,
	"include": `
-- 1.yaml --
include: [db/compose.yaml]
services: {web: {image: x, depends_on: [db], user: "${OWN:-top}", secrets: [p]}}
-- db/compose.yaml --
name: other
include: [cache/compose.yaml]
services:
  db: {image: "x:$OWN", user: $SET, environment: [OWN], env_file: db.env, volumes: ["./init:/init", "data:/data"]}
volumes: {data: {labels: {a: b}}}
secrets: {p: {file: p.txt}}
configs: {c: {content: $OWN}}
-- db/.env --
OWN=db
SET=loses
-- db/db.env --
E=1
-- db/p.txt --
password
-- db/cache/compose.yaml --
services: {cache: {extends: {file: ../../base.yaml, service: base}, user: "$OWN.$INNER", configs: [c]}}
-- db/cache/.env --
OWN=loses
INNER=cache-$OWN
-- base.yaml --
services: {base: {image: "x:$INNER", volumes: ["./b:/b"]}}
`,
	"include in long form": `
-- 1.yaml --
include:
  - {path: [lib/a.yaml, b.yaml], project_directory: work, env_file: [one.env, two.env]}
-- 2.yaml --
services: {a: {hostname: later, volumes: ["./later:/later"]}}
-- lib/a.yaml --
services: {a: {image: x, user: "$A$B${C:-}", volumes: ["./a:/a"], dns: [192.0.2.1]}}
-- b.yaml --
services: {a: {volumes: ["./b:/b"], dns: !override [192.0.2.2]}}
-- one.env --
A=1
B=1
-- two.env --
B=2$A
-- work/.env --
C=unread
`,
	"one file included twice": `
-- 1.yaml --
include: [a/a.yaml, b/b.yaml]
-- a/a.yaml --
include: [../common.yaml]
services: {a: {image: x}}
-- b/b.yaml --
include: [../common.yaml]
services: {b: {image: x}}
-- common.yaml --
services: {c: {image: x, deploy: {placement: {constraints: [node.id==a]}}}}
`,
}

func TestIncludeAndExtendsFollowTheSpecification(t *testing.T) {
	for name, archive := range projects {
		t.Run(name, func(t *testing.T) {
			var files []string
			for _, file := range writeProject(t, archive) {
				path, _ := filepath.Abs(file)
				files = append(files, path)
			}

			merged, err := loadBySpec(t, files).MarshalYAML()
			if err != nil {
				t.Fatal(err)
			}

			var printed strings.Builder
			if err := PrintConfig(Options{Files: files, Env: variables}, &printed, io.Discard); err != nil {
				t.Fatal(err)
			}

			got := mustLoad(t, files...)
			for what, other := range map[string]*Stack{
				"compose-go's":       mustLoad(t, writeFiles(t, nil, string(merged))...),
				"what is printed":    mustLoad(t, writeFiles(t, nil, printed.String())...),
				"the former reading": got.ReadAsDocker(),
			} {
				if d := cmp.Diff(unspell(t, other), unspell(t, got)); d != "" {
					t.Errorf("%s, and ours:\n%s", what, d)
				}
			}
		})
	}
}

// Compose has allowed this since a later version than that of our oracle.
func TestFileOverridesAndExtendsWhatItIncludes(t *testing.T) {
	stack := mustLoad(t, writeProject(t, `
-- 1.yaml --
include: [lib/a.yaml]
services: {a: {user: own, dns: !reset []}, b: !reset null, c: {extends: a}, d: {extends: e, tty: true}}
-- lib/a.yaml --
services: {a: {image: x, user: lib, hostname: lib, dns: [192.0.2.1]}, b: {image: x}, e: {image: y}}
`)...)
	want := mustLoad(t, writeFiles(t, nil,
		"services: {a: &a {image: x, user: own, hostname: lib}, c: *a, d: {image: y, tty: true}, e: {image: y}}")...)
	if d := cmp.Diff(unspell(t, want), unspell(t, stack)); d != "" {
		t.Error(d)
	}
}

func TestSavedFilesDeployAsABundle(t *testing.T) {
	stack := mustLoad(t, writeProject(t, `
-- 1/compose.yaml --
include: [../lib/a.yaml]
-- lib/a.yaml --
services: {a: {extends: {file: deep/b.yaml, service: b}}, c: {extends: {file: deep/b.yaml, service: b}}}
-- lib/deep/b.yaml --
services: {b: {image: x}}
`)...)

	var bundle Bundle
	bundle.Files, bundle.Attachments = stack.Files()
	t.Chdir(t.TempDir())
	again, err := Load("s", bundle.Options(), io.Discard)
	if err != nil || len(bundle.Attachments) != 2 || !cmp.Equal(unspell(t, again), unspell(t, stack)) {
		t.Errorf("%v; the bundle is %v", err, bundle)
	}
}

func TestBuildsAndBindsStartAtTheirFile(t *testing.T) {
	a, err := readFiles(Options{Files: writeProject(t, `
-- 1.yaml --
include: [lib/a.yaml]
-- lib/a.yaml --
services:
  a: {build: {target: t}}
  b:
    extends: {file: deep/b.yaml, service: b}
    volumes: ["/abs:/abs"]
-- lib/deep/b.yaml --
services:
  b:
    build: src
    volumes:
      - ./conf:/conf
`)})
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for _, b := range a.builds {
		got = append(got, fmt.Sprint(b.Position(), " ", strings.TrimPrefix(b.Context, a.dir)))
	}
	for _, b := range a.binds {
		got = append(got, fmt.Sprint(b.Position, " ", b.Source))
	}

	want := []string{"lib/a.yaml:2 /lib", "lib/deep/b.yaml:3 /lib/deep/src", "lib/deep/b.yaml:5 lib/deep/conf"}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestFindingsInIncludedAndExtendedFiles(t *testing.T) {
	const (
		extends  = "services:\n  a:\n    extends: {file: lib/b.yaml, service: b}\n"
		includes = "include:\n  - lib/b.yaml\n"
		head     = "# a line\nservices:\n  b:\n    image: x\n"
	)

	for _, c := range []struct{ first, second, want string }{
		{extends, head + "    colour: red\n", "lib/b.yaml:5: error: services.a: additional property 'colour'"},
		{includes, head + "    cpu_count: '0'\n", "lib/b.yaml:5: error: services.b.cpu_count is refused"},
		{extends + "    ports:\n      - 81\n", head + "    ports:\n      - 80\n      - x\n", "lib/b.yaml:7: error"},
		{extends + "    ports:\n      - x\n", head + "    ports:\n      - 80\n      - 81\n", "1.yaml:5: error"},
		{extends + "    ipc: none\n", head + "    ipc: none\n", "1.yaml:4: warning: services.a.ipc is ignored"},
		{extends + "    ipc:\n", head + "    ipc: none\n", "lib/b.yaml:5: warning: services.a.ipc is ignored"},
		{extends + "    env_file: 1.env\n", head + "    env_file:\n      - b.env\n      - no.env\n",
			"lib/b.yaml:7: error"},
		{extends, head + "    user: ${U:?}\n  c: {user: '${C:?}'}", "lib/b.yaml:5: error: variable U is required"},
		{extends + "    logging: none\n", head + "    logging: {}\n",
			"1.yaml:4: error: services.a.logging does not fit"},
		{includes, head + "secrets:\n  s:\n    file: none\n", "lib/b.yaml:7: error: secret s: open"},
		{includes, head + "netwrks: {}\n", "lib/b.yaml:5: error: (root): additional"},
		{includes, head + "\tuser: u\n",
			"lib/b.yaml:5:1: error: a tab\n1.yaml:2: error: include: lib/b.yaml is malformed"},

		{extends, head + "    extends: {file: ../1.yaml, service: a}\n",
			"lib/b.yaml:5: error: services.b.extends: cycle: a in 1.yaml -> b in lib/b.yaml -> a in 1.yaml"},
		{"services:\n  a:\n    extends: a\n", "",
			"1.yaml:3: error: services.a.extends: cycle: a in 1.yaml -> a in 1.yaml"},
		{includes, "include:\n  - ../1.yaml\n", "lib/b.yaml:2: error: include: cycle: 1.yaml -> lib/b.yaml -> 1.yaml"},
		{extends, "services: {c: }", `1.yaml:3: error: services.a.extends: lib/b.yaml has no service "b"`},
		{extends, "services: {b: [x]}", `1.yaml:3: error: services.a.extends: service "b" of lib/b.yaml is not a`},
		{"services: {a: {extends: [b]}}", "", "1.yaml:1: error: services.a.extends: write it like"},
		{"services: {a: {extends: {servce: b}}}", "", "1.yaml:1: error: services.a.extends: servce is not one of"},
		{"services: {a: {extends: {service: b, file: 'oci://b'}}}", "", "1.yaml:1: error: services.a.extends: a URL"},
		{"include:\n  - git@example.org:a/b.git\n", "", "1.yaml:2: error: include: a URL is not read"},
		{"include:\n  - path:\n    - lib/b.yaml\n    - no.yaml\n", head,
			"1.yaml:4: error: include: no.yaml: no such file"},
		{"include:\n  - lib\n", "", "1.yaml:2: error: include: lib: is a directory"},
		{"include:\n  - '-'\n", "", "1.yaml:2: error: include: -: no such file"},
		{"include:\n  - path: lib/b.yaml\n    env_file: no.env\n", head, "1.yaml:3: error: include: open"},
		{"include:\n  - path: lib/b.yaml\n    envfile: a\n", head, "1.yaml:3: error: include: envfile is not one of"},
		{"include:\n  - env_file: 1.env\n", "", "1.yaml:2: error: include: the entry has no path"},
		{"include:\n  - 5\n", "", "1.yaml:2: error: include: path must be a path"},
		{"include: lib/b.yaml\n", "", "1.yaml:1: error: include must be a list"},
		{"include:\n  - lib/b.yaml\n  - {path: lib/b.yaml, project_directory: .}\n", head + "    volumes: ['./a:/a']\n",
			"1.yaml:2: warning: include: a later entry also has a service b"},
	} {
		writeProject(t, "-- 1.yaml --\n"+c.first+"\n-- lib/b.yaml --\n"+c.second+"\n-- lib/b.env --\n-- 1.env --\n")
		_, found, err := validate("s", Options{Files: []string{"1.yaml"}, IsComposeMode: true})
		want := strings.Split(c.want, "\n")
		ok := err == nil && len(found) == len(want)
		for i := range found {
			ok = ok && strings.HasPrefix(found[i].String(), want[i])
		}
		if !ok {
			t.Errorf("got %v, %v; want %s", found, err, c.want)
		}
	}
}

func TestIncludeAndExtendsAreBounded(t *testing.T) {
	for _, c := range []struct {
		files      int
		each, last string
		want       string
	}{
		{maxDepth, "include: [NEXT]", "services: {a: {image: x}}", ""},
		{maxDepth + 1, "include: [NEXT]", "services: {a: {image: x}}", "20.yaml:1: error: include: 21.yaml is nested"},
		{maxDepth + 1, "services: {a: {extends: {file: NEXT, service: a}}}", "services: {a: {image: x}}",
			"more than 20 deep"},
		{maxDepth, "include: [NEXT, NEXT]", "x-a: b", ":1: error: include and extends are used more than 2000 times"},
		{8, "include: [NEXT, NEXT]", "x-a: " + strings.Repeat("a", 100<<10),
			":1: error: include and extends add more than"},
	} {
		var all []File
		for i := range c.files {
			text := strings.ReplaceAll(c.each, "NEXT", fmt.Sprint(i+1, ".yaml"))
			all = append(all, File{Name: fmt.Sprint(i, ".yaml"), Text: text})
		}

		bundle := Bundle{all[:1], append(all[1:], File{Name: fmt.Sprint(c.files, ".yaml"), Text: c.last})}
		_, found, err := validate("s", bundle.Options())
		if err != nil || len(found) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(found), c.want) {
			t.Errorf("%d times %s: got %v, %v; want %q", c.files, c.each, found, err, c.want)
		}
	}
}

// FuzzProject checks that any files give a stack or findings.
func FuzzProject(f *testing.F) {
	for _, archive := range projects {
		f.Add(archive)
	}
	f.Add(`-- a --
services:
  a: {image: x, links: ["b:c"], container_name: n, security_opt: [seccomp=a], gpus: [{count: 1, driver: amd}]}
  b: {image: x, pre_start: [{command: a b, environment: [A]}], mem_limit: 8m, memswap_limit: 9m, label_file: a}
networks: {default: {driver: bridge, ipam: {config: [{subnet: 10.1.0.0/24, aux_addresses: {a: 10.1.0.2}}]}}}`)

	f.Fuzz(func(t *testing.T, archive string) {
		bundle := Bundle{Attachments: splitArchive(archive)}
		if len(bundle.Attachments) == 0 {
			return
		}

		bundle.Files = bundle.Attachments[:1]
		opts := bundle.Options()
		opts.IsComposeMode = true
		stack, found, err := validate("s", opts)
		if err != nil || stack == nil && len(found) == 0 {
			t.Fatalf("got neither a stack nor a finding, but %v", err)
		}
		if stack != nil {
			stack.ReadAsDocker()
		}
	})
}
