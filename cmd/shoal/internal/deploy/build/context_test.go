package build

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
)

// writeFiles writes files below the working directory. Content that begins with "->" makes a link.
func writeFiles(t *testing.T, files map[string]string) {
	t.Helper()
	for name, content := range files {
		err := os.MkdirAll(filepath.Dir(name), 0o755)
		if target, isLink := strings.CutPrefix(content, "->"); err == nil && isLink {
			err = os.Symlink(target, name)
		} else if err == nil {
			err = os.WriteFile(name, []byte(content), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func loadStack(t *testing.T) *compose.Stack {
	t.Helper()
	options := compose.Options{Files: []string{"compose.yaml"}, Build: true, Env: map[string]string{"TOKEN": "hunter2"}}
	stack, err := compose.Load("shop", options, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	return stack
}

func TestWhichFilesAreSent(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFiles(t, map[string]string{
		"compose.yaml":     "services: {web: {build: .}}",
		"a.json":           "",
		"current":          "->src/lib",
		"data/db":          "",
		"src/lib/x.go":     "",
		"src/lib/x.md":     "",
		"src/with space":   "",
		".dockerignore":    "",
		"Dockerfile":       "",
		"other/Dockerfile": "",
	})
	stack := loadStack(t)

	const (
		src  = "src src/lib src/lib/x.go src/lib/x.md src/with space"
		rest = " a.json current data data/db other other/Dockerfile " + src
		all  = ".dockerignore Dockerfile" + rest
	)
	for _, tc := range []struct{ dockerfile, ignore, want string }{
		{"RUN true", "", ""},
		{"COPY . /app", "", all},
		{"copy --chown=a:b ./src/ /a.json /app/", "", "a.json " + src},
		{"COPY *.json \\\r\n# a comment\r\n\r\n  data \\  \r\n /app/\r\n", "", "a.json data data/db"},
		{"# escape=`\nCOPY a.json `\n data /app/", "", "a.json data data/db"},
		{`ADD ["src/with space", "/"]`, "", "src src/with space"},
		{"COPY --parents src/**/*.go /", "", src},
		{"COPY --from=stage data /", "", ""},
		{"COPY <<EOF /x\ntext\nEOF", "", ""},
		{"COPY $DIR /", "", all},
		{`COPY "data" /`, "", all},
		{"COPY current/x.go /", "", all},
		{"# syntax=docker/dockerfile:1\nCOPY data /", "", "data data/db"},
		{"# syntax=example.com/other\nCOPY data /", "", all},
		{"RUN --mount=type=bind,source=a.json,target=/a --mount=type=cache,target=/c true", "", "a.json"},
		{"RUN --mount=target=/src true", "", all},
		{"RUN --mount=from=stage,target=/src true", "", ""},

		{"COPY compose.yaml /", "", "compose.yaml"},
		{"COPY . /", "*\n!compose.yaml", "compose.yaml"},
		{"COPY . /", "\uFEFF.dockerignore\r\n# comment\r\n/Dockerfile\r\n", rest[1:]},
		{"COPY . /", "**\n!**/*.go", "src src/lib src/lib/x.go"},
		{"COPY src /", "src/lib\n!src/lib/x.md\nsrc/w*", "src src/lib src/lib/x.md"},
	} {
		writeFiles(t, map[string]string{"Dockerfile": tc.dockerfile, ".dockerignore": tc.ignore})
		if got := listSent(t, stack); got != tc.want {
			t.Errorf("%q, ignoring %q:\n got %s\nwant %s", tc.dockerfile, tc.ignore, got, tc.want)
		}
	}

	writeFiles(t, map[string]string{"Dockerfile": "COPY a.json data /", ".dockerignore": "a.json"})
	writeFiles(t, map[string]string{"Dockerfile.dockerignore": "data"})
	if got := listSent(t, stack); got != "a.json" {
		t.Errorf("with Dockerfile.dockerignore: got %s, want a.json", got)
	}
}

func listSent(t *testing.T, stack *compose.Stack) string {
	t.Helper()
	f, err := openFolder(stack.Builds()[0], composeFiles(stack))
	if err != nil {
		t.Fatal(err)
	}

	tree, err := f.scan(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	var paths []string
	for _, e := range tree.Entries {
		paths = append(paths, e.Path)
	}
	return strings.Join(paths, " ")
}

func TestRegistriesThatADockerfileAsks(t *testing.T) {
	n := readNeeds("ARG HOST=a.example\nFROM --platform=$BUILDPLATFORM ${HOST}/x:$TAG AS one\n"+
		"COPY --from=b.example:5000/y / /", map[string]string{"TAG": "1"})
	want := []string{"a.example", "b.example:5000"}
	if got := registriesOf(n.images); !slices.Equal(got, want) || n.anyImage {
		t.Errorf("got %q and any: %t, want %q", got, n.anyImage, want)
	}

	if !readNeeds("FROM ${BASE:-c.example/z}", nil).anyImage {
		t.Error("an image that is not understood must count as any")
	}
}

func FuzzReadNeeds(f *testing.F) {
	f.Add("# escape=`\nFROM $A\nCOPY [\"a\", \"b\"]\nRUN --mount=src=../x `\n true\nONBUILD ADD --link")
	f.Fuzz(func(t *testing.T, dockerfile string) {
		for _, p := range readNeeds(dockerfile, nil).paths {
			if slices.Contains(p, "..") || slices.Contains(p, "") || !p.overlaps(p) {
				t.Errorf("got the path %q", p)
			}
		}
	})
}

func TestIgnoreFileWithBareCR(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFiles(t, map[string]string{".dockerignore": "# keys\r*.key\r*.pem\r"})

	f := &folder{dir: "."}
	if err := f.readIgnoreFile(); err != nil {
		t.Fatal(err)
	}
	if isIgnored, err := f.ignore.MatchesOrParentMatches("a.key"); !isIgnored {
		t.Errorf("got %v, want a.key to be ignored", err)
	}
}
