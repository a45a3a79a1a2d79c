package deploy

import (
	"io"
	"strconv"
	"strings"
	"testing"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/internal/cluster"
)

// load reads files that are separated by "---" as stack s.
func loadTexts(t *testing.T, texts string) *compose.Stack {
	t.Helper()
	bundle := compose.Bundle{Attachments: []compose.File{{Name: ".env", Text: "A=a\nB=b"}}}
	for i, text := range strings.Split(texts, "---") {
		bundle.Files = append(bundle.Files, compose.File{Name: strconv.Itoa(i), Text: text})
	}

	stack, err := compose.Load("s", bundle.Options(), io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	return stack
}

func TestFindCorrections(t *testing.T) {
	service := func(keys string) string { return "services: {a: {image: x, " + keys + "}}\n" }
	password := service("environment: {PW: '${A:?non-empty}'}")
	volume, secret := service("volumes: ['vol:/v']"), service("secrets: [p]")
	for name, c := range map[string]struct {
		files  string
		before string // what the former reading has deployed, if not files
		want   string
	}{
		"no such form":    {files: service("user: $A") + "---" + service("user: '${C:-c}'")},
		"a plain change":  {files: service("user: $A"), before: service("user: $B")},
		"a password":      {files: password, want: "environment[PW]"},
		"already correct": {files: password, before: service("environment: {PW: a}")},
		"a new variable":  {files: password, before: service("")},
		"beside a form that was refused": {
			files:  service("environment: {PW: '${A:?non-empty}', C: '${A:+c}'}, deploy: {replicas: '2'}"),
			before: password,
			want:   "environment[PW]",
		},
		"an image":        {files: "services: {a: {image: 'x:${A:?a-b}'}}", want: "image"},
		"a volume's name": {files: volume + "volumes: {vol: {name: prod}}---volumes: {vol: }", want: "volumes[/v].source"},
		"a volume's label": {
			files: volume + "volumes: {vol: {labels: {a: b}}}---volumes: {vol: }",
			want:  "volumes[/v].volume.labels[a]",
		},
		"a secret's name": {
			files: secret + "secrets: {p: {external: true, name: '${A:?a-b}'}}",
			want:  "secrets[p].source",
		},
		"a config's content": {
			files: service("configs: [c]") + "configs: {c: {content: '${A:-${B}}'}}",
			want:  "the content of config s_c",
		},
		"a zero value": {files: service("read_only: true") + "---" + service("read_only: false"), want: "read_only"},
		"a port":       {files: service("ports: ['80:80']") + "---" + service("ports: !reset []"), want: "ports[80/tcp]"},
		"a service":    {files: "services: {a: {image: x}, b: {image: x}}---services: {a: !reset {}}", want: "is removed"},
	} {
		next := loadTexts(t, c.files)
		before := next
		if c.before != "" {
			before = loadTexts(t, c.before)
		}

		compared := parserComparison{next: next, byDocker: next.ReadAsDocker(), prune: true}
		compared.deployed = specsByName(before.ReadAsDocker().Services)
		if got := strings.ReplaceAll(strings.Join(compared.findCorrections(), ", "), "service s_a: ", ""); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}

		compared.latest = cluster.Revision{Services: compared.deployed, ParsedBySpec: []string{"s_a"}}
		if got := compared.findCorrections(); len(got) > 0 {
			t.Errorf("%s, once corrected: got %q, want nothing", name, got)
		}
	}
}

func TestValueThatAnotherClientHasPutBackIsACorrectionAgain(t *testing.T) {
	next := loadTexts(t, "services: {a: {image: x, environment: {PW: '${A:?non-empty}'}}}")
	c := parserComparison{next: next, byDocker: next.ReadAsDocker()}
	c.deployed = specsByName(c.byDocker.Services)
	c.latest = cluster.Revision{Services: specsByName(next.Services), ParsedBySpec: []string{"s_a"}}
	if got := c.findCorrections(); len(got) != 1 {
		t.Errorf("got %q, want the password", got)
	}
}
