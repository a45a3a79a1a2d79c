package compose

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestBundleReadsNothingOfTheHost(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("LOCAL", "leaked")
	if err := os.WriteFile(".env", []byte("LOCAL=leaked\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct{ service, rest, want string }{
		{"env_file: ./conf/a.env", "", "A=attached"},
		{"", "secrets: {s: {file: ./conf/a.env}}", "A=attached"},
		{"", "configs: {c: {file: conf/a.env}}", "A=attached"},
		{"env_file: FILE", "", "attach it"},
		{"env_file: [{path: .env, format: raw}]", "", "attach it"},
		{"Env_File: [FILE]", "", "not allowed"},
		{"extends: {file: FILE, service: a}", "", "attach it"},
		{"", "include: [FILE]", "attach it"},
		{"", "include: [{path: conf/c.yaml, env_file: FILE}]", "attach it"},
		{"", "include: [{path: conf/c.yaml, project_directory: .}]", "set it in .env"},
		{"", "include: [{path: conf/c.yaml, env_file: conf/a.env}]", `"User":"attached"`},
		{"", "secrets: {s: {file: FILE}}", "secret s must exist and keeps its content"},
		{"", "secrets: {s: {file: FILE, driver: d}}", "conflict"},
		{"", "secrets: {s: {environment: LOCAL}}", "secret s must exist"},
		{"", "configs: {c: {file: .env}}", "config c must exist"},
		{"environment: [LOCAL]", "", `"Env":["LOCAL"]`},
		{"user: $LOCAL", "", "set it in .env"},
		{"volumes: ['./data:/data']", "", "give its full path"},
	} {
		text := fmt.Sprintf("services:\n  web:\n    image: web\n    %s\n%s\n", c.service, c.rest)
		bundle := Bundle{
			Files: []File{{Name: "shop.yaml", Text: strings.ReplaceAll(text, "FILE", dir+"/.env")}},
			Attachments: []File{
				{Name: "conf/a.env", Text: "A=attached"},
				{Name: "conf/c.yaml", Text: "services: {c: {image: x, user: '${A:-$LOCAL}'}}"},
			},
		}

		var out strings.Builder
		stack, err := Load("shop", bundle.Options(), &out)
		fmt.Fprintln(&out, err)
		if err == nil {
			_ = json.NewEncoder(&out).Encode(stack)
			for _, s := range stack.Secrets {
				out.Write(s.Data)
			}
			for _, c := range stack.Configs {
				out.Write(c.Data)
			}
		}

		if got := out.String(); !strings.Contains(got, c.want) || strings.Contains(got, "leaked") {
			t.Errorf("%s%s: got %s, want %q", c.service, c.rest, got, c.want)
		}
	}
}
