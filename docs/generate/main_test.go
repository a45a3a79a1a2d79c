package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"

	"shoal.dev/shoal/internal/cluster"
)

func readFile(t *testing.T, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func TestGeneratedFilesAreCurrent(t *testing.T) {
	t.Chdir("..")
	for _, output := range outputs {
		want, err := output.generate()
		if err != nil {
			t.Errorf("docs/%s: %v", output.file, err)
		} else if !bytes.Equal(readFile(t, output.file), want) {
			t.Errorf("docs/%s differs from the code; run: go generate ./docs", output.file)
		}
	}
}

func TestEveryLabelIsDescribed(t *testing.T) {
	for _, group := range cluster.LabelTable() {
		for _, label := range group.Labels {
			if label.Summary == "" || formatValues(label) == "" {
				t.Errorf("label %s needs a summary, and its choices or values", label.Name)
			}
			if (group.On == "") == (len(label.On) == 0) {
				t.Errorf("either label %s or its group must name the objects that carry it", label.Name)
			}
		}
	}
}

func TestComposeSchemaAcceptsOnlyComposeFiles(t *testing.T) {
	schema, err := jsonschema.NewCompiler().Compile("../reference/compose.schema.json")
	if err != nil {
		t.Fatal(err)
	}

	files := map[string]bool{
		`services: {a: {deploy: {labels: {shoal.sticky: "${S}", shoal.canary: 1, mine: true}}}}`: true,
		`services: {a: {deploy: {labels: [shoal.publish.from.80=private, mine]}}}`:               true,
		`services: {a: {deploy: {labels: {shoal.http: [a.test]}}}}`:                              false,
		`services: {a: {imag: hello}}`:                                                           false,
	}
	examples, _ := filepath.Glob("../../examples/*/compose.yaml")
	if len(examples) == 0 {
		t.Fatal("found no examples")
	}
	for _, name := range examples {
		files[string(readFile(t, name))] = true
	}

	for text, isValid := range files {
		var file any
		if err := yaml.Unmarshal([]byte(text), &file); err != nil {
			t.Fatal(err)
		}
		if err := schema.Validate(file); (err == nil) != isValid {
			t.Errorf("%s\ngot error %v, want valid: %t", text, err, isValid)
		}
	}
}

func TestLabelsAreOfferedWhereTheyWork(t *testing.T) {
	for _, tt := range []struct {
		place cluster.LabelPlace
		label string
		want  bool
	}{
		{cluster.OnService, "shoal.http", true},
		{cluster.OnContainer, "shoal.http", false},
		{cluster.OnVolume, "shoal.backup", true},
		{cluster.OnSecret, "shoal.shared", true},
		{cluster.OnService, "shoal.policy", false}, // Shoal sets it
		{cluster.OnService, "shoal.publish.from.PORT", false},
	} {
		if got := findObject(describeLabels(tt.place)[0], "properties/"+tt.label) != nil; got != tt.want {
			t.Errorf("%s on %s: got offered %t, want %t", tt.label, tt.place, got, tt.want)
		}
	}
}
