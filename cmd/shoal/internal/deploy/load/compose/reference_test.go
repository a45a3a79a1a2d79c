package compose

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/docker/cli/cli/compose/schema"
	"github.com/docker/cli/cli/compose/types"
	"github.com/google/go-cmp/cmp"
)

const anyStack = "s"

const referencePage = "../../../../../../docs/reference/compose.md"

// surroundings is the file into which the page's examples are put. It defines what they refer to.
const surroundings = `
services:
  web: {image: nginx}
  db: {image: postgres, networks: [back], volumes: ["data:/data"], secrets: [password], configs: [settings]}
networks: {back: {ipam: {config: [{subnet: 10.1.0.0/24}]}}}
volumes: {data: {}}
secrets: {password: {external: true}}
configs: {settings: {external: true}}
`

// places says where the examples below each heading of the page belong.
var places = map[string][]string{
	"Top level": {},
	"Services":  {"services", "web"},
	"Deploy":    {"services", "web", "deploy"},
	"Networks":  {"networks", "back"},
	"Volumes":   {"volumes", "data"},
	"Secrets":   {"secrets", "password"},
	"Configs":   {"configs", "settings"},
}

// These stand in a key's path for any name and for the elements of a list.
const (
	anyName    = "*"
	anyElement = "[]"
)

// opaqueKeys are ignored or refused as a whole, so the page omits the keys below them.
var opaqueKeys = []string{"build", "credential_spec", "x-cluster-spec"}

// harmlessKeys may go without both an effect and a warning. They describe, or ask for what a swarm does anyway.
var harmlessKeys = []string{
	"version", "name", "expose", "app_protocol", "driver", "enable_ipv4", "develop", "watch", "bind", "create_host_path",
}

// example is a row of the page, with the column of one compatibility mode.
type example struct {
	text, support string
	place         []string
	keys          map[string]any
	reading       Mode
}

var exampleRow = regexp.MustCompile("^\\| `([^`]+)` \\| ([a-z ]+) \\| ([a-z ]+) \\|")

func readExamples(t *testing.T) (all []example) {
	t.Helper()
	var place []string
	for line := range strings.Lines(readText(t, referencePage)) {
		if heading, ok := strings.CutPrefix(line, "## "); ok {
			place = places[strings.TrimSpace(heading)]
		}
		if place == nil || !strings.HasPrefix(line, "| `") {
			continue
		}

		m := exampleRow.FindStringSubmatch(line)
		if m == nil {
			t.Fatalf("got the row %q, want a column for each mode", line)
		}
		for i, mode := range []Mode{ModeCompose, ModeSwarm} {
			name := fmt.Sprintf("%s (mode %s)", m[1], mode)
			all = append(all, example{name, m[2+i], place, parseMapping(t, "{"+m[1]+"}"), mode})
		}
	}

	return all
}

func TestReferenceTellsWhatEachKeyDoes(t *testing.T) {
	examples := readExamples(t)
	t.Chdir(filepath.Dir(writeFiles(t, map[string]string{
		"db/compose.yaml": "services: {cache: {image: redis, user: '${GREETING:-}', " +
			"env_file: [{path: e, required: false}]}}",
		"app.labels":   "tier=front",
		"Dockerfile":   "FROM nginx",
		"db/e":         "A=1",
		"app.env":      `GREETING=hello`,
		"quoted.env":   `GREETING="hello"`,
		"app.conf":     "workers = 4",
		"password.txt": "hunter2",
	}, "")[0]))

	for _, e := range examples {
		want := strings.Replace(e.support, "extension", "yes", 1)
		if got, found := e.findSupport(t); got != want {
			t.Errorf("%s: the support is %q, and the page says %q; findings: %v", e.text, got, e.support, found)
		}
		if e.support != "refused" && e.reading == ModeCompose {
			e.checkPrinted(t)
		}
	}
}

// checkPrinted fails the test unless what `compose config` prints for the example deploys the same objects.
func (e example) checkPrinted(t *testing.T) {
	t.Helper()
	var printed strings.Builder
	name, opts := e.options(t, e.file(t))
	if err := PrintProject(name, opts, false, &printed, io.Discard); err != nil {
		t.Fatalf("%s: %v", e.text, err)
	}

	want, _ := e.load(t)
	if got, found := e.loadFile(t, parseMapping(t, printed.String())); got != want {
		t.Errorf("%s is printed as another stack: %v\n%s\n%s", e.text, found, &printed, cmp.Diff(want, got))
	}
}

// findSupport returns the page's word for what a deploy does with the example, and the findings.
func (e example) findSupport(t *testing.T) (string, []finding) {
	t.Helper()
	objects, found := e.load(t)
	switch {
	case slices.ContainsFunc(found, func(f finding) bool { return strings.Contains(f.text, "additional propert") }):
		return "unknown key", found
	case slices.ContainsFunc(found, func(f finding) bool { return f.fatal }):
		return "refused", found
	case len(found) > 0:
		e.checkWarnings(t, e.keys, objects, found)
		return "warning", found
	}

	support := "yes"
	for _, m := range allMappings(e.keys) {
		for key, value := range maps.Clone(m) {
			delete(m, key)
			without, found := e.load(t)
			m[key] = value
			if without != objects || len(found) > 0 {
				continue
			}
			if !slices.Contains(harmlessKeys, key) {
				t.Errorf("%s: %s is accepted, but has neither an effect nor a warning", e.text, key)
			}

			support = "no effect"
		}
	}

	return support, nil
}

// checkWarnings fails the test for a key of the example that has no effect, unless a warning names it or its parent.
func (e example) checkWarnings(t *testing.T, keys map[string]any, objects string, found []finding) {
	t.Helper()
	for key, value := range maps.Clone(keys) {
		if slices.ContainsFunc(found, func(f finding) bool {
			return strings.Contains(f.text, key+" is ignored") || strings.Contains(f.text, ": "+key+" ")
		}) {
			continue
		}

		delete(keys, key)
		without, foundWithout := e.load(t)
		keys[key] = value
		if without == objects && len(foundWithout) == len(found) {
			t.Errorf("%s: %s has no effect, and no warning names it", e.text, key)
		}

		for _, m := range append(mappings(value), mappingOf(value)) {
			e.checkWarnings(t, m, objects, found)
		}
	}
}

// load returns the swarm objects of a file with the example, as JSON, and its findings.
func (e example) load(t *testing.T) (string, []finding) {
	t.Helper()
	return e.loadFile(t, e.file(t))
}

func (e example) file(t *testing.T) map[string]any {
	t.Helper()
	file := parseMapping(t, surroundings)
	parent := file
	for _, key := range e.place {
		if parent[key] == nil {
			parent[key] = map[string]any{}
		}
		parent = mappingAt(parent, key)
	}
	if len(e.place) > 0 && slices.Contains(objectSections, e.place[0]) {
		clear(parent) // the example is the whole object
	}
	maps.Copy(parent, e.keys)
	return file
}

// options returns the stack's name and the options with which the example's mode reads a file.
func (e example) options(t *testing.T, file map[string]any) (string, Options) {
	t.Helper()
	name, opts := anyStack, optionsFor(t, file)
	opts.IsComposeMode = e.reading == ModeCompose
	if e.reading == ModeCompose { // `shoal deploy` also builds, and takes the stack's name from the project
		project, err := FindProject(&opts, "")
		if err != nil {
			t.Fatal(err)
		}
		name, opts.Build = project, true
	}
	return name, opts
}

func (e example) loadFile(t *testing.T, file map[string]any) (string, []finding) {
	t.Helper()
	stack, found, err := validate(e.options(t, file))
	if err != nil {
		t.Fatal(err)
	}

	if stack == nil {
		return "", found
	}

	isBuilt := slices.ContainsFunc(stack.Builds(), func(b *Build) bool { return !b.IsIgnored })
	return string(toJSON(t, []any{stack, isBuilt, stack.PullsAlways("web")})), found
}

func TestReferenceHasEveryKey(t *testing.T) {
	var files []any
	for _, e := range readExamples(t) {
		files = append(files, nest(e.place, e.keys))
	}

	words := findWords(t)
	walkSchema(t, func(parent, keys []string) {
		for _, key := range append(keys, findAdaptedKeys(t, parent, words)...) {
			keyPath := append(slices.Clip(parent), key)
			if !slices.ContainsFunc(files, func(f any) bool { return valueAt(f, keyPath) != nil }) {
				t.Errorf("%s has no example with the key %s", referencePage, strings.Join(keyPath, "."))
			}
		}
	})
}

// schemaNode is the part of a JSON schema that says which keys there are.
type schemaNode struct {
	Ref                                        string `json:"$ref"`
	Definitions, Properties, PatternProperties map[string]schemaNode
	OneOf                                      []schemaNode
	Items                                      *schemaNode
}

// walkSchema calls visit with the path and the keys of each mapping in docker/cli's schema.
func walkSchema(t *testing.T, visit func(parent, keys []string)) {
	t.Helper()
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/docker/cli").Output()
	if err != nil {
		t.Fatal(err)
	}

	var root schemaNode
	name := strings.TrimSpace(string(dir)) + "/cli/compose/schema/data/config_schema_v" + schema.Version(nil) + ".json"
	if err := json.Unmarshal([]byte(readText(t, name)), &root); err != nil {
		t.Fatal(err)
	}

	var walk func(n schemaNode, at []string)
	walk = func(n schemaNode, at []string) {
		at = slices.Clip(at)
		if n.Ref != "" {
			n = root.Definitions[path.Base(n.Ref)]
		}
		if len(n.Properties) > 0 {
			visit(at, slices.Sorted(maps.Keys(n.Properties)))
		}

		for key, child := range n.Properties {
			if !slices.Contains(opaqueKeys, key) {
				walk(child, append(at, key))
			}
		}
		for _, child := range n.PatternProperties {
			walk(child, append(at, anyName))
		}
		for _, child := range n.OneOf {
			walk(child, at)
		}
		if n.Items != nil {
			walk(*n.Items, append(at, anyElement))
		}
	}
	walk(root, nil)
}

var quotedWord = regexp.MustCompile(`"([a-z][a-z0-9_]*)"`)

// findWords returns all that the adapter might take for a key: the words in its source, and those it refuses.
func findWords(t *testing.T) []string {
	t.Helper()
	names, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}

	words := slices.Collect(maps.Keys(types.ForbiddenProperties))
	for _, name := range slices.DeleteFunc(names, func(n string) bool { return strings.HasSuffix(n, "_test.go") }) {
		for _, m := range quotedWord.FindAllStringSubmatch(readText(t, name), -1) {
			words = append(words, m[1])
		}
	}

	// Nothing is adapted once one of these has failed.
	words = slices.DeleteFunc(words, func(w string) bool { return w == "include" || w == "extends" })
	return slices.Compact(slices.Sorted(slices.Values(words)))
}

// findAdaptedKeys returns the words that the adapter takes out of the mapping at parent before the schema sees it.
func findAdaptedKeys(t *testing.T, parent, words []string) []string {
	t.Helper()
	offered := map[string]any{}
	for _, word := range words {
		offered[word] = "x"
	}

	a, err := readFiles(optionsFor(t, nest(parent, offered)))
	if err != nil {
		t.Fatal(err)
	}

	left, ok := valueAt(a.files[0], parent).(map[string]any)
	return slices.DeleteFunc(slices.Clone(words), func(word string) bool { return !ok || left[word] != nil })
}

// nest returns a file that has only v, at the path.
func nest(at []string, v any) any {
	for _, key := range slices.Backward(at) {
		if key == anyElement {
			v = []any{v}
		} else {
			v = map[string]any{strings.Replace(key, anyName, "name", 1): v}
		}
	}
	return v
}

// valueAt returns a value at the path under v, or nil.
func valueAt(v any, at []string) any {
	if len(at) == 0 {
		return v
	}

	m, _ := v.(map[string]any)
	children := []any{m[at[0]]}
	switch at[0] {
	case anyName:
		children = slices.Collect(maps.Values(m))
	case anyElement:
		children, _ = v.([]any)
	}

	for _, child := range children {
		if found := valueAt(child, at[1:]); found != nil {
			return found
		}
	}

	return nil
}

// allMappings returns the mappings in v, at any depth.
func allMappings(v any) (all []map[string]any) {
	children, _ := v.([]any)
	if m, ok := v.(map[string]any); ok {
		all, children = append(all, m), slices.Collect(maps.Values(m))
	}
	for _, child := range children {
		all = append(all, allMappings(child)...)
	}
	return all
}

func optionsFor(t *testing.T, file any) Options {
	t.Helper()
	env := map[string]string{"DB_PASSWORD": "hunter2", "SETTINGS": "workers = 4"}
	return Options{Files: []string{"-"}, Stdin: bytes.NewReader(toJSON(t, file)), Env: env}
}

func parseMapping(t *testing.T, text string) map[string]any {
	t.Helper()
	file, malformed := parseFile(text, []byte(text))
	if malformed != nil {
		t.Fatal(malformed)
	}
	return file.dict
}

func toJSON(t *testing.T, v any) []byte {
	t.Helper()
	data, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func readText(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
