package compose

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
)

func TestRelativeBindsOfABundle(t *testing.T) {
	opts := (&Bundle{Files: []File{{Name: "c.yaml", Text: `services:
  web:
    image: a
    volumes:
      - /srv:/srv
      - ./conf/../html/:/www:ro
      - {type: bind, source: data, target: /data, bind: {create_host_path: false}}
      - {type: bind, source: ./logs, target: /logs, bind: {create_host_path: true}}
`}}}).Options()

	if _, err := Load("s", opts, io.Discard); err == nil {
		t.Error("the reading swarm took a relative bind without a folder")
	}

	var warnings strings.Builder
	opts.IsComposeMode = true
	stack, err := Load("s", opts, &warnings)
	if err != nil || warnings.Len() > 0 {
		t.Fatalf("got %v and the warnings %q, want neither", err, &warnings)
	}

	binds := stack.Binds()
	if len(binds) != 3 || !binds[1].MustExist || binds[2].MustExist {
		t.Fatalf("got %+v, want three, of which the second must exist", binds)
	}
	if b := binds[0]; b.Source != "html" || !b.ReadOnly || b.Position.String() != "c.yaml:6" {
		t.Errorf("got %+v, want html, read-only, at c.yaml:6", b)
	}
}

func TestAVolumeThatBindsAProjectFolderIsABind(t *testing.T) {
	opts := (&Bundle{
		Files: []File{{Name: "c.yaml", Text: `include: [sub/c.yaml]
services:
  web:
    image: a
    volumes:
      - data:/data
      - {type: volume, source: data, target: /img, read_only: true, volume: {subpath: img}}
      - conf:/conf
      - node:/node
volumes:
  data: {driver_opts: {type: none, o: bind, device: ./data}}
  node: {driver_opts: {type: none, o: bind, device: /srv}}
`}},
		Attachments: []File{{
			Name: "sub/c.yaml",
			Text: "volumes: {conf: {driver: local, driver_opts: {type: none, o: 'bind,ro', device: conf}}}",
		}},
	}).Options()
	opts.IsComposeMode = true

	var warnings strings.Builder
	stack, err := Load("s", opts, &warnings)
	if err != nil || warnings.Len() > 0 {
		t.Fatalf("got %v and the warnings %q, want neither", err, &warnings)
	}

	var got []string
	for _, b := range stack.Binds() {
		got = append(got, fmt.Sprint(b.Source, " ", b.Target, " ", b.ReadOnly))
	}
	if want := []string{"data /data false", "data/img /img true", "sub/conf /conf true"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPropagationOfARelativeBindGetsAWarning(t *testing.T) {
	for entry, want := range map[string]string{
		"'./b:/b:rshared'": "rshared is ignored for ./b",
		"{type: bind, source: ./b, target: /b, bind: {propagation: slave}}": "slave is ignored for ./b",
		"'./b:/b:rprivate'":   "",
		"'/mnt/b:/b:rshared'": "",
	} {
		checkWarning(t, "web: {image: x, volumes: ["+entry+"]}", want)
	}
}

func TestAnOutlineKnowsWhetherTheProjectIsMounted(t *testing.T) {
	for mounts, want := range map[string]bool{
		`["data:/data", "/srv:/srv"]}`: false,
		`["./conf:/conf:ro"]}`:         true,
		`["data:/data"]}` + "\nvolumes: {data: {driver_opts: {device: ./d}}}": true,
	} {
		text := "services:\n  web: {image: a, volumes: " + mounts
		outline, err := ReadOutline((&Bundle{Files: []File{{Name: "c.yaml", Text: text}}}).Options())
		if got := outline.MountsProject(); err != nil || got != want {
			t.Errorf("%s: got %t and %v, want %t", text, got, err, want)
		}
	}
}
